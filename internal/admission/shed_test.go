package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// crowd makes n heavy reads wait until the test ends.
func crowd(t *testing.T, g *Gate, n int) {
	for range permits[Heavy]*g.cores + n {
		go func() {
			if _, leave, err := g.Enter(t.Context(), Heavy); err == nil {
				<-t.Context().Done()
				leave()
			}
		}()
	}
	synctest.Wait()
}

// overload is like crowd, but the gate also refuses a heavy read.
func overload(t *testing.T, g *Gate, n int) {
	_, leave := enter(t, g, Heavy)
	time.Sleep(time.Second)
	leave()
	crowd(t, g, n)

	hurried, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	refused(t, g, hurried, Heavy, "would miss its deadline")
}

// search is how long the light reads of these tests take.
const search = 400 * time.Microsecond

// read makes a light read that takes the given time, and reports whether it was admitted.
func read(t *testing.T, g *Gate, ctx context.Context, takes time.Duration) bool {
	t.Helper()
	_, leave, err := g.Enter(ctx, Light)
	if err != nil {
		if api.KindOf(err) != api.KindOverloaded {
			t.Error(err)
		}
		return false
	}
	time.Sleep(takes)
	leave()
	return true
}

// TestShed sends light reads at a steady rate, and then a delayed read.
func TestShed(t *testing.T) {
	f := func(name string, cores, long int, takes, pause, delay time.Duration, want bool) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			g := New(cores, nil)
			overload(t, g, long)
			for begin := time.Now(); time.Since(begin) < time.Second; {
				time.Sleep(pause)
				for range cores - 1 {
					go read(t, g, t.Context(), takes)
				}
				read(t, g, t.Context(), takes)
			}
			if got := read(t, g, WithDelay(t.Context(), delay), takes); got != want {
				t.Errorf("%s: admitted is %v", name, got)
			}
			time.Sleep(takes)
		})
	}
	f("overload", 1, overloadWaiting, search, search, time.Millisecond, false)
	f("overload on many cores", 32, overloadWaitingMax, search, search, time.Millisecond, false)
	f("short delay", 1, overloadWaiting, search, search, 3*search/2, true)
	f("short delay of tiny reads", 1, overloadWaiting, search/10, 0, overloadDelayMin, true)
	f("few long requests", 1, overloadWaiting-1, search, 0, time.Second, true)
	f("few light reads", 1, overloadWaiting, search, 10*search, time.Second, true)
	f("light reads that wait for the disk", 1, overloadWaiting, 50*time.Millisecond, 0, time.Second, true)
}

// TestBurstIsNotShed sends delayed light reads while many heavy ones wait, all of them in time.
func TestBurstIsNotShed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		crowd(t, g, 10*overloadWaiting)
		for i := range 1000 {
			if !read(t, g, WithDelay(t.Context(), time.Second), search) {
				t.Fatalf("read %d was refused", i)
			}
		}
	})
}

// TestShedLasts checks that refusals count as demand, so that an overload lasts until the reads
// stop. It also checks that only the first call of a request is refused, and only if it is light.
func TestShedLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		overload(t, g, overloadWaiting)
		late := func() context.Context { return WithDelay(t.Context(), time.Second) }
		begun := late()
		read(t, g, begun, search)
		for range 100 {
			read(t, g, t.Context(), search)
		}
		for i := range 1000 {
			if read(t, g, late(), search) {
				t.Fatalf("read %d was admitted", i)
			}
			time.Sleep(search)
		}
		if !read(t, g, begun, search) {
			t.Error("the second call of a request was refused")
		}
		if _, leave, err := g.Enter(late(), Medium); err != nil {
			t.Errorf("a medium read: %v", err)
		} else {
			leave()
		}
		time.Sleep(4 * loadWindow)
		if !read(t, g, late(), search) {
			t.Error("refused after the overload")
		}
	})
}

// TestMediumBesideHeavy checks that medium reads have fewer permits while heavy reads wait.
func TestMediumBesideHeavy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		crowd(t, g, 1)
		for range 3 {
			go func() {
				if _, leave, err := g.Enter(t.Context(), Medium); err == nil {
					<-t.Context().Done()
					leave()
				}
			}()
		}
		time.Sleep(time.Second)
		held(t, g, Medium, 1, 2)
	})
}
