package folder

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/git-pkgs/gitignore"
)

// gitFileBytesMax limits each file with patterns or settings.
const gitFileBytesMax = 16 << 20

// ignoreRules are Git's patterns for one repository, or for a folder outside of any.
type ignoreRules struct {
	matcher    *gitignore.Matcher // collects the patterns of all folders that were entered
	ignoreCase bool
	top        string // of the repository; an absolute path without links
	below      string // path of the current folder below top, with a final slash, or ""
}

// rulesIn returns the rules for the files in dir, including those from the folders above it. Like
// Git, it looks at the place to which links lead.
func rulesIn(dir string) (ignoreRules, error) {
	dir, err := realPath(dir)
	if err != nil {
		return ignoreRules{}, err
	}
	top := topOf(dir)
	rules, err := newRules(top)
	for name := range strings.FieldsFuncSeq(dir[len(top):], func(r rune) bool { return r == filepath.Separator }) {
		if err != nil {
			break
		}
		rules, err = rules.enter(name)
	}
	return rules, err
}

// WithoutLinks returns the absolute path of a file without symbolic links, or the given path if the
// file cannot be reached.
func WithoutLinks(file string) string {
	if resolved, err := realPath(file); err == nil {
		return resolved
	}
	return file
}

func realPath(file string) (string, error) {
	if !filepath.IsAbs(file) {
		// filepath.Abs would cancel a ".." against a link in the name of the current directory.
		current, err := os.Getwd()
		if err != nil {
			return "", err
		}
		file = current + string(filepath.Separator) + file
	}
	return filepath.EvalSymlinks(file)
}

// topOf returns the top folder of the repository that contains dir, or else dir. A damaged
// repository counts if no intact one is around it: a worktree may be mounted without its origin.
func topOf(dir string) string {
	top := dir
	for {
		if isRepository(dir) {
			return dir
		}
		if gitDirOf(dir) != "" {
			top = dir
		}
		if dir == filepath.Dir(dir) {
			return top
		}
		dir = filepath.Dir(dir)
	}
}

func isRepository(dir string) bool {
	gitDir := gitDirOf(dir)
	if gitDir == "" {
		return false
	}
	head, _ := readGitFile(filepath.Join(gitDir, "HEAD")) // an unreadable file counts as damaged
	return validHead.MatchString(head)
}

// validHead matches the name of a branch or the id of a commit.
var validHead = regexp.MustCompile(`^(ref:\s*refs/|[0-9a-fA-F]{40})`)

// gitDirOf returns the folder with Git's own files, or "" if dir has no .git. In a worktree or a
// submodule, .git is a file that names this folder.
func gitDirOf(dir string) string {
	dotGit := filepath.Join(dir, ".git")
	if _, err := os.Lstat(dotGit); err != nil {
		return ""
	}
	text, _ := readGitFile(dotGit) // an unreadable file counts as a damaged repository
	if target, ok := strings.CutPrefix(text, "gitdir: "); ok {
		return resolve(dir, strings.TrimRight(target, "\r\n"))
	}
	return dotGit
}

// newRules returns the rules for the files in the top folder of a repository.
func newRules(top string) (ignoreRules, error) {
	r := ignoreRules{matcher: gitignore.New(""), top: top}
	if gitDir := gitDirOf(top); gitDir != "" {
		shared, err := readGitFile(filepath.Join(gitDir, "commondir")) // only a worktree has this file
		if err != nil {
			return r, err
		}
		commonDir := resolve(gitDir, strings.TrimRight(shared, "\r\n"))
		config, err := readGitConfig(gitDir, commonDir)
		if err != nil {
			return r, err
		}
		r.ignoreCase = config.ignoreCase
		// Later patterns override earlier ones.
		if err := r.add(resolve(top, config.excludesFile)); err != nil {
			return r, err
		}
		if err := r.add(filepath.Join(commonDir, "info", "exclude")); err != nil {
			return r, err
		}
	}
	return r, r.add(filepath.Join(top, ".gitignore"))
}

// enter returns the rules for the files in a subfolder of the current folder. An inner repository
// has only its own rules.
func (r ignoreRules) enter(name string) (ignoreRules, error) {
	r.below += name + "/"
	dir := filepath.Join(r.top, r.below)
	if isRepository(dir) {
		return newRules(dir)
	}
	return r, r.add(filepath.Join(dir, ".gitignore"))
}

// add reads the patterns in a file, and applies them below the current folder.
func (r ignoreRules) add(file string) error {
	text, err := readGitFile(file)
	if r.ignoreCase { // names are in lower case then
		text = strings.ReplaceAll(text, "[:upper:]", "[:lower:]")
	}
	r.matcher.AddPatterns([]byte(r.fold(text)), r.fold(strings.TrimSuffix(r.below, "/")))
	return err
}

// ignore reports whether Git ignores an entry of the current folder.
func (r ignoreRules) ignore(name string, isFolder bool) bool {
	return r.matcher != nil && r.matcher.MatchPath(r.fold(r.below+name), isFolder)
}

// ignoreFolder reports whether Git ignores the current folder as a whole.
func (r ignoreRules) ignoreFolder() bool {
	return r.below != "" && r.matcher.Match(r.fold(r.below))
}

// fold returns s in lower case if the case does not matter. Git folds only ASCII letters.
func (r ignoreRules) fold(s string) string {
	if !r.ignoreCase {
		return s
	}
	b := []byte(s)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return string(b)
}

// resolve returns the path of file, which may be relative to dir.
func resolve(dir, file string) string {
	if filepath.IsAbs(file) {
		return file
	}
	return filepath.Join(dir, file)
}

// readGitFile returns the text of a file, or "" if there is no such regular file. An unreadable
// file is an error, because it might have protected a secret.
func readGitFile(file string) (string, error) {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return "", nil //nolint:nilerr // all of these files are optional
	}
	if info.Size() > gitFileBytesMax {
		return "", fmt.Errorf("read %s: it has %d bytes, at most %d are accepted", file, info.Size(), gitFileBytesMax)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read %s: %w", file, Cause(err))
	}
	return string(text), nil
}
