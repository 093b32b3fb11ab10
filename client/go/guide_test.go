package weir

import (
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// blocks returns the guide's code in one language.
func blocks(t *testing.T, language string) (found []string) {
	guide, err := os.ReadFile("../../docs/guides/go.md")
	succeeds(t, err)
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(guide), -1) {
		found = append(found, match[1])
	}
	return found
}

// Each way to install the package is followed by a run of the guide's programs, outside the checkout.
func TestTheGuideRunsAsWritten(t *testing.T) {
	root := t.TempDir()
	succeeds(t, os.CopyFS(filepath.Join(root, "weir/client/go"), os.DirFS(".")))
	// Git may reach only files, and Go no proxy.
	config := "[protocol]\nallow = never\n[protocol \"file\"]\nallow = always\n[user]\nname = Test\nemail = test@weir.invalid\n"
	succeeds(t, os.WriteFile(filepath.Join(root, "gitconfig"), []byte(config), 0o600))
	for name, value := range map[string]string{
		"GIT_CONFIG_GLOBAL": filepath.Join(root, "gitconfig"), "GOMODCACHE": filepath.Join(root, "modules"),
		"GOFLAGS": "-modcacherw", "GOPROXY": "off", "GOWORK": "off", "URL": "file://" + filepath.Join(root, "weir"),
	} {
		t.Setenv(name, value)
	}
	run(t, filepath.Join(root, "weir"), "sh", "-ec", "git init -q -b main; git add .; git commit -qm Weir")

	var programs []string
	for _, block := range blocks(t, "go") {
		_, err := parser.ParseFile(token.NewFileSet(), "", block, 0)
		if succeeds(t, err); strings.HasPrefix(block, "package main") {
			programs = append(programs, strings.NewReplacer("127.0.0.1:7400", servers[0], "http://127.0.0.1:7500", mockURL).Replace(block))
		}
	}
	installs := blocks(t, "sh")
	same(t, []int{len(installs), len(programs)}, []int{2, 3})
	for at, want := range []string{"200 OK\n", "sent\n", "sent\n"} {
		directory, err := os.MkdirTemp(root, "program")
		succeeds(t, err)
		succeeds(t, os.WriteFile(filepath.Join(directory, "main.go"), []byte(programs[at]), 0o600))
		run(t, directory, "go", "mod", "init", "program")
		run(t, directory, "sh", "-ec", installs[at%len(installs)])
		if output := run(t, directory, "go", "run", "."); !strings.HasSuffix(output, want) {
			t.Fatalf("program %d printed %q", at+1, output)
		}
	}
}
