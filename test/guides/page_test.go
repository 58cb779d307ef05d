package guides

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// block is a fenced code block of a page.
type block struct {
	heading, language, text string
	used                    bool
}

// page is a page of the manual, from which a test takes blocks in order.
type page struct {
	t      *testing.T
	name   string
	blocks []*block
}

func blocksOf(t *testing.T, file string) (blocks []*block) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var heading string
	var open *block
	for line := range strings.Lines(string(text)) {
		language, fence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case fence && open == nil:
			open = &block{heading: heading, language: language}
		case fence:
			blocks, open = append(blocks, open), nil
		case open != nil:
			open.text += line
		case strings.HasPrefix(line, "#"):
			heading = strings.TrimSpace(strings.TrimLeft(line, "#"))
		}
	}
	return blocks
}

// borrow opens a page below docs/, for which another test answers.
func borrow(t *testing.T, name string) *page {
	t.Helper()
	return &page{t: t, name: name, blocks: blocksOf(t, "../../docs/"+name)}
}

// read opens a page below docs/. The test must take or skip each of its shell blocks.
func read(t *testing.T, name string) *page {
	t.Helper()
	p := borrow(t, name)
	t.Cleanup(func() {
		if t.Failed() || t.Skipped() {
			return
		}
		for _, b := range p.blocks {
			if b.language == "sh" && !b.used {
				t.Errorf("%s, %q: no test runs or skips this block:\n%s", name, b.heading, b.text)
			}
		}
	})
	return p
}

// next takes the first unused block of a language below a heading.
func (p *page) next(heading, language string) string {
	p.t.Helper()
	for _, b := range p.blocks {
		if b.heading == heading && b.language == language && !b.used {
			b.used = true
			return b.text
		}
	}
	p.t.Fatalf("%s has no further %s block below %q", p.name, language, heading)
	return ""
}

// sh takes the next shell block below a heading.
func (p *page) sh(heading string) string {
	p.t.Helper()
	return p.next(heading, "sh")
}

// skip takes the next shell block below a heading without running it.
func (p *page) skip(heading, why string) {
	p.t.Helper()
	p.sh(heading)
	p.t.Logf("%s, %q is not run: %s", p.name, heading, why)
}

// TestConfigurations checks every example of a configuration in the manual.
func TestConfigurations(t *testing.T) {
	t.Parallel()
	strake := harness.Shipped(t)
	files, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var checked int
	for _, file := range files {
		for _, b := range blocksOf(t, file) {
			foreign := strings.Contains(b.text, "[engine.volume_plugins]") || strings.Contains(b.text, "[proxy_plugins.") // Podman, containerd
			if b.language != "toml" || foreign {
				continue
			}
			// The check wants certificates to exist, but does not read them.
			example := filepath.Join(t.TempDir(), "strake.toml")
			text := strings.NewReplacer("/etc/strake/cert.pem", example, "/etc/strake/key.pem", example).Replace(b.text)
			if err := os.WriteFile(example, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if out, err := exec.Command(strake, "config", "check", example).CombinedOutput(); err != nil {
				t.Errorf("%s, %q: %v\n%s", file, b.heading, err, out)
			}
			checked++
		}
	}
	if checked < 10 {
		t.Errorf("only %d examples were found", checked)
	}
}
