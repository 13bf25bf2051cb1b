package folder

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// repository returns the files that make dir an empty repository.
func repository(dir string) []string {
	return []string{dir + "/HEAD", "ref: refs/heads/topic/a\n", dir + "/objects/.keep", "", dir + "/refs/.keep", ""}
}

// useHome makes Git and List read the user's settings from a folder, and no others.
func useHome(t *testing.T, home string) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "GIT_") || name == "XDG_CONFIG_HOME" {
			t.Setenv(name, "") // restores the variable after the test
			os.Unsetenv(name)
		}
	}
	t.Setenv("HOME", home)
	t.Setenv("GIT_CONFIG_NOSYSTEM", "1")
}

func documentsIn(t *testing.T, dir string) string {
	t.Helper()
	var names []string
	for _, f := range (Selection{}).List(dir, "") {
		if f.Err != nil {
			t.Error(f.Err)
		} else if f.Skip == "" {
			names = append(names, f.Name)
		}
	}
	return strings.Join(names, " ")
}

// TestSourcesOfRules lists the folder r/app, which has the files a, b and sub/c, with rules in
// different places. If git is installed, it must agree.
func TestSourcesOfRules(t *testing.T) {
	_, noGit := exec.LookPath("git")
	f := func(want string, files ...string) {
		t.Helper()
		if !slices.Contains(files, "r/.git") {
			files = append(repository("r/.git"), files...)
		}
		home := write(t, append(files, "r/app/a", "x", "r/app/b", "x", "r/app/sub/c", "x")...)
		useHome(t, home)
		dir := filepath.Join(home, "r/app")
		if got := documentsIn(t, dir); got != want {
			t.Errorf("List finds %q, want %q", got, want)
		}
		for _, name := range []string{"a", "b", "sub/c"} {
			file, kept := filepath.Join(dir, name), slices.Contains(strings.Fields(want), name)
			if got := (Selection{}).Single(file, name); got.Err != nil || (got.Skip == "") != kept {
				t.Errorf("Single: %+v, want only %q", got, want)
			}
			if noGit != nil {
				continue
			}
			git := exec.CommandContext(t.Context(), "git", "-C", filepath.Dir(file), "check-ignore", filepath.Base(file))
			output, _ := git.CombinedOutput()
			if code := git.ProcessState.ExitCode(); code > 1 || (code == 1) != kept {
				t.Errorf("git check-ignore %s: exit code %d, want only %q\n%s", name, code, want, output)
			}
		}
	}
	const config, useMine = "r/.git/config", "[core]\nexcludesFile = ~/mine\n"

	f("a b sub/c", ".gitignore", "a") // outside of the repository
	f("b", "r/.gitignore", "a\nsub/")
	f("a sub/c", "r/.gitignore", "/a\n/app/b")
	f("", "r/.gitignore", "app/", "r/app/.gitignore", "!a")
	f("a", "r/.gitignore", "app/*\n!app/a")
	f("b sub/c", "r/.git/info/exclude", "app/a")
	f("b sub/c", ".config/git/ignore", "a")
	f("a b", ".config/git/ignore", "a\nb\nc", "r/.git/info/exclude", "!a\nb", "r/.gitignore", "!b")

	// Settings.
	f("a sub/c", ".config/git/ignore", "a", ".gitconfig", useMine, "mine", "b")
	f("a sub/c", ".config/git/config", useMine, "mine", "b")
	f("b sub/c", ".gitconfig", useMine, "mine", "b", config, "[core]\nexcludesfile=ours", "r/ours", "a")
	f("a b sub/c", ".config/git/ignore", "a", config, "[core]\nexcludesFile =")
	f("b sub/c", config, "\ufeff[CORE] ExcludesFile = \"x #\"\\\r\ny ; z\r\n# excludesFile = no", "r/x #y", "a")
	f("a b sub/c", config, "[core \"x\"]\nexcludesFile = ~/mine\n[alias]\nx = \"y\\\n[core] excludesFile = ~/mine\"", "mine", "a")
	f("a b sub/c", "r/.gitignore", "APP/A")
	f("b", "r/.gitignore", "APP/A", "r/app/sub/.gitignore", "[B-D]", config, "[core]\nignoreCase")
	f("a b sub/c", "r/.gitignore", "A", ".gitconfig", "[core]\nignoreCase = yes", config, "[core]\nignoreCase = off")
	f("", "r/.gitignore", "[[:upper:]]", config, "[core]\nignoreCase")
	f("a b sub/c", "r/.git/config.worktree", useMine, "mine", "a")
	f("b sub/c", "r/.git/config.worktree", useMine, "mine", "a",
		config, "[core]\nrepositoryFormatVersion = 1\n[extensions]\nworktreeConfig = true")
	include := func(want, section string) {
		t.Helper()
		f(want, ".gitconfig", "["+section+"]\npath = more", "more", useMine, "mine", "a")
	}
	for _, section := range []string{"include", `includeIf "gitdir:~/r/"`, `includeIf "gitdir:./r/.git"`,
		`includeIf "gitdir/i:R/"`, `includeIf "onbranch:topic/"`} {
		include("b sub/c", section)
	}
	for _, condition := range []string{"gitdir:~/other/", "gitdir:~/r", "gitdir:R/", "onbranch:topic", "onbranch:a"} {
		include("a b sub/c", `includeIf "`+condition+`"`)
	}

	remote := func(want string, patterns ...string) {
		t.Helper()
		for _, pattern := range patterns {
			f(want, ".gitconfig", `[includeIf "hasconfig:remote.*.url:`+pattern+`"]`+"\npath = more", "more", useMine, "mine", "a",
				config, "[remote \"origin\"]\nurl = https://example.com/team/r.git")
		}
	}
	remote("b sub/c", "https://example.com/**", "**/r.git", "https://**.com/*/**/r.git", "**/[^a]?git")
	remote("a b sub/c", "https://example.com/*", "https://example.com**", "**example.com**", "**/team[!a]r.git")

	// Inner repositories, a submodule and a worktree.
	f("a b sub/c", append(repository("r/app/.git"), "r/.gitignore", "*")...)
	f("b sub/c", append(repository("r/app/sub/.git"), "r/.gitignore", "a\nc")...)
	f("a b", append(repository("r/app/sub/.git"), "r/app/sub/.git/HEAD", "junk", "r/.gitignore", "c")...)
	f("a b", "r/app/sub/.git/empty", "", "r/.gitignore", "c")
	f("a b", append(repository("r/.git/modules/s"), "r/app/sub/.git", "gitdir: ../../.git/modules/s\n",
		"r/.git/modules/s/info/exclude", "/c")...)
	f("sub/c", append(repository("main/.git"), "r/.git", "gitdir: ../main/.git/worktrees/r\n",
		"main/.git/worktrees/r/HEAD", "ref: refs/heads/r\n", "main/.git/worktrees/r/commondir", "../..\n",
		"main/.git/info/exclude", "a", "main/.git/config", useMine, "mine", "b")...)
}

func TestRulesInUnusualPlaces(t *testing.T) {
	home := write(t, append(repository("r/.git"), "r/.gitignore", "a", "r/app/a", "x", "r/app/b", "x",
		"orphan/.git", "gitdir: /absent", "orphan/.gitignore", "a", "orphan/app/a", "x", "orphan/app/b", "x")...)
	useHome(t, home)
	for link, target := range map[string]string{"folder": "r/app", "file": "r/app/a"} {
		if err := os.Symlink(target, filepath.Join(home, link)); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(filepath.Join(home, "folder"))
	for _, dir := range []string{".", "../app", filepath.Join(home, "folder"), filepath.Join(home, "orphan/app")} {
		if got := documentsIn(t, dir); got != "b" {
			t.Errorf("%s has the documents %q, want b", dir, got)
		}
	}
	if f := (Selection{}).Single(filepath.Join(home, "file"), "file"); f.Skip != Ignored {
		t.Errorf("a link to an ignored file: %+v", f)
	}

	t.Setenv("GIT_CONFIG_COUNT", "1")
	t.Setenv("GIT_CONFIG_KEY_0", "core.excludesFile")
	t.Setenv("GIT_CONFIG_VALUE_0", filepath.Join(write(t, "mine", "b"), "mine"))
	if got := documentsIn(t, "."); got != "" {
		t.Errorf("with a setting in the environment, the documents are %q", got)
	}

	// If the rules cannot be read, no file is a document.
	if err := os.WriteFile(filepath.Join(home, ".gitconfig"), []byte("[include]\npath = .gitconfig"), 0o600); err != nil {
		t.Fatal(err)
	}
	if files := (Selection{}).List(".", "p"); len(files) != 1 || files[0].Err == nil || (Selection{}).Single("b", "b").Err == nil {
		t.Errorf("with settings that include themselves: %+v", files)
	}
}
