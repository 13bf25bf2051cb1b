// Package assistant fits vectord to the hosts of coding assistants, such as Codex, Gemini CLI and
// OpenCode: their projects, their hooks and their configuration files.
package assistant

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

// Project returns the name of the project to which a folder belongs: the path of its Git
// repository, or else its own. The worktrees of a repository are one project. The result is empty
// for the home folder and /, where some hosts start their servers.
func Project(folder, home string) string {
	folder, home = resolved(folder), resolved(home)
	isNone := func(dir string) bool { return dir == home || dir == filepath.Dir(dir) }
	if isNone(folder) {
		return ""
	}
	for dir := folder; !isNone(dir); dir = filepath.Dir(dir) { // a repository of dotfiles is no project
		if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
			folder = mainWorktree(dir)
			break
		}
	}
	if name := strings.ToValidUTF8(folder, "?"); name == folder && api.CheckText("", name, api.MaxMemoryScopeBytes) == nil {
		return name
	}
	return fmt.Sprintf("%.40q#%.8x", filepath.Base(folder), sha256.Sum256([]byte(folder)))
}

func resolved(path string) string {
	path, _ = filepath.Abs(path) // without a working directory it is empty, which is no project
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}

// mainWorktree returns the repository of a linked worktree, or else the folder itself. See
// gitrepository-layout(5). A stranger may have written all files in the folder, so the repository
// itself must list it as a worktree.
func mainWorktree(folder string) string {
	entry := pathIn(folder, ".git", "gitdir: ")
	if entry == "" {
		return folder
	}
	entry = resolved(entry)

	common, linkBack := pathIn(entry, "commondir", ""), pathIn(entry, "gitdir", "")
	if common == "" || linkBack == "" {
		return folder
	}
	common = resolved(common)

	isInRepository := filepath.Dir(entry) == filepath.Join(common, "worktrees")
	namesFolder := resolved(filepath.Dir(linkBack)) == folder
	if !isInRepository || !namesFolder {
		return folder
	}
	return strings.TrimSuffix(common, "/.git")
}

// pathIn returns the path that follows a prefix in a file of dir, or "" if there is none.
func pathIn(dir, file, prefix string) string {
	text, _ := os.ReadFile(filepath.Join(dir, file)) // then there is no path
	path, ok := strings.CutPrefix(strings.TrimSpace(string(text)), prefix)
	switch {
	case !ok || path == "":
		return ""
	case filepath.IsAbs(path):
		return path
	}
	return filepath.Join(dir, path)
}

// TimeZone returns this machine's zone, see api.ParseTimeZone.
func TimeZone() string {
	name, set := os.LookupEnv("TZ")
	if !set {
		link, _ := os.Readlink("/etc/localtime") // it may be a copy
		_, name, _ = strings.Cut(link, "zoneinfo/")
	}
	if _, err := api.ParseTimeZone(name); err != nil || name == "" {
		return time.Now().Format("-07:00")
	}
	return name
}
