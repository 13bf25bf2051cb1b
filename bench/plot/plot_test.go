package plot

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
)

func TestPlot(t *testing.T) {
	logX := false
	f := func(series ...Series) {
		t.Helper()
		plot := Recall(`<words> & "more"`, series...)
		plot.X.Log = logX
		var b strings.Builder
		if err := plot.WriteSVG(&b); err != nil {
			t.Fatal(err)
		}
		d := xml.NewDecoder(strings.NewReader(b.String()))
		circles, texts := 0, 0
		for {
			token, err := d.Token()
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatalf("%v in %s", err, b.String())
			}
			start, ok := token.(xml.StartElement)
			if !ok {
				continue
			}
			switch start.Name.Local {
			case "circle":
				circles++
				for _, a := range start.Attr {
					var at float64
					fmt.Sscan(a.Value, &at)
					if a.Name.Local == "cx" && (at < plotLeft-1 || at > plotWidth-plotRight+1) ||
						a.Name.Local == "cy" && (at < plotTop-1 || at > plotHeight-plotBottom+1) {
						t.Errorf("a circle outside of the axes: %v", start)
					}
				}
			case "text":
				texts++
			}
		}
		want := 0
		for _, s := range series {
			want += len(s.Points)
			if len(series) > 1 {
				want++ // the legend
				if !strings.Contains(b.String(), ">"+s.Name+"<") {
					t.Errorf("the legend lacks %s", s.Name)
				}
			}
		}
		if circles != want || texts > 60 {
			t.Errorf("%d circles, want %d, %d texts", circles, want, texts)
		}

		// In the PNG, the last point of each series must have the color of the series, because
		// nothing is drawn over it.
		var picture bytes.Buffer
		if err := plot.WritePNG(&picture); err != nil {
			t.Fatal(err)
		}
		drawn, err := png.Decode(&picture)
		if err != nil || drawn.Bounds().Dx() != plotScale*plotWidth || drawn.Bounds().Dy() != plotScale*plotHeight {
			t.Fatalf("%v, %v", drawn.Bounds(), err)
		}
		axes, err := plot.axes()
		if err != nil {
			t.Fatal(err)
		}
		for i, s := range series {
			last := s.Points[len(s.Points)-1]
			x, y := int(plotScale*axes.x(last.X)), int(plotScale*axes.y(last.Y))
			if got := drawn.At(x, y); got != color.Color(plotColors[i]) {
				t.Errorf("series %d: color %v at (%d, %d), want %v", i, got, x, y, plotColors[i])
			}
		}
		colored := 0
		pixels := drawn.(*image.RGBA)
		for y := range drawn.Bounds().Dy() {
			for x := range drawn.Bounds().Dx() {
				if slices.Contains(plotColors, pixels.RGBAAt(x, y)) {
					colored++
				}
			}
		}
		if all := drawn.Bounds().Dx() * drawn.Bounds().Dy(); colored > all/50 {
			t.Errorf("lines and dots take %d pixels of %d", colored, all)
		}
	}
	one := func(points ...Point) Series { return Series{Points: points} }
	f(one(Point{0.95, 1000, "ef 10"}))
	f(one(Point{1, 12345, "a"}))
	f(one(Point{0, 0.001, "a"}, Point{1, 1e9, "b"}))
	f(one(Point{0.7, 16565, "ef 10"}, Point{0.94, 5260, "ef 40"}, Point{0.9917, 1490, "ef 160"}))
	f(Series{"a", []Point{{0.7, 16565, ""}, {0.7, 16565, ""}, {0.9, 5260, ""}}}, Series{"b", []Point{{0.8, 1000, ""}, {0.9, 2000, ""}}},
		Series{"c", []Point{{1, 1500, ""}}})
	logX = true
	f(Series{"a", []Point{{1e5, 200, ""}, {1e7, 900, ""}}}, Series{"b", []Point{{1e5, 300, ""}, {1e6, 5200, ""}}})

	refused := func(series ...Series) {
		t.Helper()
		plot := Recall("", series...)
		if plot.WriteSVG(io.Discard) == nil || plot.WritePNG(io.Discard) == nil {
			t.Errorf("%v was drawn", series)
		}
	}
	refused()
	refused(one())
	refused(one(Point{0.5, 1, ""}), one())
	refused(one(Point{0.5, 0, ""}))
	refused(one(Point{math.NaN(), 1, ""}))
	refused(one(Point{0.5, math.Inf(1), ""}))
}
