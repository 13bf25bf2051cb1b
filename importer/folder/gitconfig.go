package folder

import (
	"cmp"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/git-pkgs/gitignore"
)

// includesMax limits the files of settings that are read, because they can include each other.
const includesMax = 100

// gitConfig has the settings of a repository that decide which files Git ignores. We read them
// without starting git, so that an import skips the same files where git is not installed.
type gitConfig struct {
	excludesFile   string
	ignoreCase     bool
	worktreeConfig bool
	remotes        []string // URLs

	gitDir, home string
	filesRead    int
}

// readGitConfig reads the settings of the system, the user, the repository and the environment, in
// this order.
func readGitConfig(gitDir, commonDir string) (*gitConfig, error) {
	c, err := readWithRemotes(gitDir, commonDir, nil)
	if err != nil || len(c.remotes) == 0 {
		return c, err
	}
	return readWithRemotes(gitDir, commonDir, c.remotes) // an early condition may ask for a later remote
}

func readWithRemotes(gitDir, commonDir string, remotes []string) (*gitConfig, error) {
	home := cmp.Or(os.Getenv("HOME"), os.DevNull) // no file is below the null device
	own := filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(home, ".config")), "git")
	c := &gitConfig{excludesFile: filepath.Join(own, "ignore"), remotes: remotes, gitDir: gitDir, home: home}

	var files []string
	if !isTrue(os.Getenv("GIT_CONFIG_NOSYSTEM")) {
		files = append(files, cmp.Or(os.Getenv("GIT_CONFIG_SYSTEM"), "/etc/gitconfig"))
	}
	if global, ok := os.LookupEnv("GIT_CONFIG_GLOBAL"); ok {
		files = append(files, global)
	} else {
		files = append(files, filepath.Join(own, "config"), filepath.Join(home, ".gitconfig"))
	}
	for _, file := range append(files, filepath.Join(commonDir, "config")) {
		if err := c.read(file); err != nil {
			return nil, err
		}
	}
	if c.worktreeConfig {
		if err := c.read(filepath.Join(gitDir, "config.worktree")); err != nil {
			return nil, err
		}
	}
	count, _ := strconv.Atoi(os.Getenv("GIT_CONFIG_COUNT")) // usually absent
	for i := range min(count, len(os.Environ())) {
		n := strconv.Itoa(i)
		c.set(strings.ToLower(os.Getenv("GIT_CONFIG_KEY_"+n)), os.Getenv("GIT_CONFIG_VALUE_"+n))
	}
	return c, nil
}

// configItem matches a comment, the header of a section, or a key with its optional value. A
// backslash continues a value on the next line.
var configItem = regexp.MustCompile(`[#;].*` +
	`|\[([\w.-]+)(?:\s+"((?:[^"\\\n]|\\.)*)")?\]` +
	`|([\w-]+)[ \t]*(=(?:\\(?s:.)|"(?:\\(?s:.)|[^"\\\n])*"|[^"\\#;\n])*)?`)

var unquote = strings.NewReplacer("\\\n", "", `\\`, `\`, `\"`, `"`, `\t`, "\t", `\n`, "\n", `"`, "")

func (c *gitConfig) read(file string) error {
	if c.filesRead++; c.filesRead > includesMax {
		return fmt.Errorf("read %s: Git's settings include more than %d files", file, includesMax)
	}
	text, err := readGitFile(file)
	if err != nil {
		return err
	}
	var section, condition string
	for _, item := range configItem.FindAllStringSubmatch(strings.ReplaceAll(text, "\r\n", "\n"), -1) {
		if item[1] != "" {
			section, condition = item[1], unquote.Replace(item[2])
			continue
		}
		key := strings.ToLower(section + "." + item[3])
		value := unquote.Replace(strings.TrimSpace(strings.TrimPrefix(item[4], "=")))
		switch {
		case key == "include.path", key == "includeif.path" && c.holds(condition, filepath.Dir(file)):
			if err := c.read(resolve(filepath.Dir(file), c.expandHome(value))); err != nil {
				return err
			}
		case key == "remote.url":
			c.remotes = append(c.remotes, value)
		case condition == "" && item[4] == "":
			c.set(key, "true")
		case condition == "":
			c.set(key, value)
		}
	}
	return nil
}

// set applies a setting whose key is in lower case.
func (c *gitConfig) set(key, value string) {
	switch key {
	case "core.excludesfile":
		c.excludesFile = c.expandHome(value)
	case "core.ignorecase":
		c.ignoreCase = isTrue(value)
	case "extensions.worktreeconfig":
		c.worktreeConfig = isTrue(value)
	}
}

// holds evaluates the condition of an includeIf section in a file in dir.
func (c *gitConfig) holds(condition, dir string) bool {
	if pattern, ok := strings.CutPrefix(condition, "hasconfig:remote.*.url:"); ok {
		matcher, err := compileURLPattern(pattern)
		return err == nil && slices.ContainsFunc(c.remotes, matcher.MatchString)
	}
	kind, pattern, _ := strings.Cut(condition, ":")
	if strings.HasSuffix(pattern, "/") {
		pattern += "**"
	}
	subject := c.gitDir
	switch {
	case kind == "onbranch":
		head, _ := readGitFile(filepath.Join(c.gitDir, "HEAD")) // without it, there is no branch
		pattern, subject = "/ref: refs/heads/"+pattern, strings.TrimSpace(head)
	case kind != "gitdir" && kind != "gitdir/i":
		return false
	case strings.HasPrefix(pattern, "~/"):
		pattern = WithoutLinks(c.home) + pattern[1:]
	case strings.HasPrefix(pattern, "./"):
		pattern = WithoutLinks(dir) + pattern[1:]
	case !strings.HasPrefix(pattern, "/"):
		pattern = "**/" + pattern
	}
	r := ignoreRules{matcher: gitignore.New(""), ignoreCase: kind == "gitdir/i"}
	// The second line keeps a match of a folder from also matching the paths below it.
	r.matcher.AddPatterns([]byte(r.fold(pattern)+"\n!*/"), "")
	return r.ignore(strings.TrimPrefix(subject, "/"), false)
}

// compileURLPattern turns a pattern for URLs into a regular expression. Two stars match slashes
// only if they are a whole segment of the pattern.
func compileURLPattern(pattern string) (*regexp.Regexp, error) {
	expression := "^"
	for segment := range strings.SplitAfterSeq(pattern, "/") {
		switch stars, more := strings.CutSuffix(segment, "/"); {
		case len(stars) < 2 || strings.Trim(stars, "*") != "":
			expression += wildcards.Replace(regexp.QuoteMeta(segment))
		case more:
			expression += "(.*/)?"
		default:
			expression += ".*"
		}
	}
	return regexp.Compile(expression + "$")
}

// wildcards translates the quoted wildcards within a segment.
var wildcards = strings.NewReplacer(`\*`, `[^/]*`, `\?`, `[^/]`, `\[!`, `[^/`, `\[\^`, `[^/`, `\[`, `[`, `\]`, `]`)

func (c *gitConfig) expandHome(file string) string {
	first, rest, _ := strings.Cut(file, "/")
	switch name, ok := strings.CutPrefix(first, "~"); {
	case ok && name == "":
		return filepath.Join(c.home, rest)
	case ok:
		if u, err := user.Lookup(name); err == nil {
			return filepath.Join(u.HomeDir, rest)
		}
	}
	return file
}

func isTrue(value string) bool {
	return !slices.Contains([]string{"", "0", "false", "no", "off"}, strings.ToLower(value))
}
