package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/cmd/vectord/internal/config"
	"github.com/vectord/vectord/cmd/vectord/internal/local"
	"github.com/vectord/vectord/internal/simd"
	"github.com/vectord/vectord/models/embedding/minilm"
)

const (
	// settingTag marks the flags that can also come from the environment and the configuration
	// file.
	settingTag = "setting"
	// onceTag marks the flags that must not be repeated, because their users would expect all values
	// to count. It has the advice for these users.
	onceTag = "once"

	// configVariable names the configuration file if --config is not given. The file itself cannot
	// name another one.
	configVariable = config.EnvPrefix + "CONFIG"
)

// BeforeResolve loads the settings. kong calls it before it sets absent flags to their defaults.
func (c *commands) BeforeResolve(ctx *kong.Context) error {
	if err := checkGivenOnce(ctx); err != nil {
		return err
	}
	path, command := "", strings.Fields(ctx.Command() + " none")[0]
	environ := slices.DeleteFunc(slices.Clone(c.environ), func(entry string) bool {
		if command == "mcp" { // see its help
			return !strings.HasPrefix(entry, config.EnvPrefix+"API_KEY=") && !strings.HasPrefix(entry, config.EnvPrefix+"API_KEY_FILE=")
		}
		value, ok := strings.CutPrefix(entry, configVariable+"=")
		if ok {
			path = value
		}
		return ok || !isSetting(entry)
	})
	path = cmp.Or(givenFlag(ctx, "config"), path)
	if dataDir := givenFlag(ctx, "data-dir"); path == "" && command == "serve" && dataDir != "" {
		path = sharedConfig(dataDir)
	}
	settings, err := config.Load(path, environ, settingNames(ctx.Model))
	if err != nil {
		return err
	}
	ctx.AddResolver(kong.ResolverFunc(func(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
		s, ok := settings[flag.Name]
		// A secret on the command line overrides a setting that names its file, and the reverse.
		other := givenFlag(ctx, flag.Name+"-file") + givenFlag(ctx, strings.TrimSuffix(flag.Name, "-file"))
		if !ok || !flag.Tag.Has(settingTag) || other != "" {
			return nil, nil
		}
		return s.Value, nil
	}))
	return nil
}

// isSetting reports whether an entry of the environment is a setting. Packages simd and minilm read
// their variables themselves.
func isSetting(entry string) bool {
	name, _, _ := strings.Cut(entry, "=")
	return strings.HasPrefix(name, config.EnvPrefix) && name != simd.Env && name != minilm.DirVariable
}

// environWithoutSettings returns the environment for a process that a command starts for itself.
// The user's settings are not meant for it. They could make a server join another's cluster.
func environWithoutSettings() []string { return slices.DeleteFunc(os.Environ(), isSetting) }

// givenFlag returns the text of a flag on the command line, or "".
func givenFlag(ctx *kong.Context, name string) (text string) {
	for _, p := range ctx.Path {
		if p.Flag != nil && p.Flag.Name == name && !p.Resolved {
			text, _ = ctx.FlagValue(p.Flag).(string)
		}
	}
	return text
}

// sharedConfig returns the configuration file of a data directory that assistants use, or "".
func sharedConfig(dataDir string) string {
	dir, _ := local.Find(dataDir) // Run reports the error
	if _, err := os.Stat(dir.Config()); err != nil || !dir.Shared() {
		return ""
	}
	return dir.Config()
}

// settingNames returns the names of all flags with settingTag, in all commands.
func settingNames(app *kong.Application) (names []string) {
	// The visitor returns no error, so neither does Visit.
	_ = kong.Visit(app, func(node kong.Visitable, next kong.Next) error {
		if flag, ok := node.(*kong.Flag); ok && flag.Tag.Has(settingTag) && !slices.Contains(names, flag.Name) {
			names = append(names, flag.Name)
		}
		return next(nil)
	})
	return names
}

// byteSize is a number of bytes that is written with a unit, such as 512MiB or 2GiB.
type byteSize int64

// byteUnits lists MB before B, because a text that ends with MB also ends with B. The same holds
// for the other units.
var byteUnits = []struct {
	suffix string
	bytes  float64
}{{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40}, {"KB", 1e3}, {"MB", 1e6}, {"GB", 1e9},
	{"TB", 1e12}, {"B", 1}, {"", 1}}

// UnmarshalText parses a decimal number with a unit.
func (b *byteSize) UnmarshalText(text []byte) error {
	for _, unit := range byteUnits {
		digits, ok := strings.CutSuffix(string(text), unit.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseFloat(strings.TrimSpace(digits), 64)
		if err != nil || !(n >= 0) || n*unit.bytes >= math.MaxInt64 {
			break
		}
		*b = byteSize(n * unit.bytes)
		return nil
	}
	return fmt.Errorf("%q is not a size, expected a number and KiB, MiB, GiB or TiB, such as 2GiB", text)
}

func (b byteSize) String() string {
	switch {
	case b >= 1<<30:
		return fmt.Sprintf("%.2f GiB", float64(b)/(1<<30))
	case b >= 1<<20:
		return fmt.Sprintf("%.1f MiB", float64(b)/(1<<20))
	case b >= 1<<10:
		return fmt.Sprintf("%.1f KiB", float64(b)/(1<<10))
	}
	return fmt.Sprintf("%d B", int64(b))
}

// checkGivenOnce refuses a repeated flag with onceTag.
func checkGivenOnce(line *kong.Context) error {
	given := map[*kong.Flag]bool{}
	for _, p := range line.Path {
		if p.Flag != nil && given[p.Flag] && p.Flag.Tag.Has(onceTag) {
			return fmt.Errorf("--%s is given twice: %s", p.Flag.Name, p.Flag.Tag.Get(onceTag))
		}
		given[p.Flag] = true
	}
	return nil
}
