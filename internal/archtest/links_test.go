package archtest

import (
	"fmt"
	"go/ast"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// pages are Markdown files by path from the root, each with its headings as
// anchors.
type pages map[string]map[string]bool

var (
	fence      = regexp.MustCompile("(?ms)^```.*?^```")
	heading    = regexp.MustCompile(`(?m)^#{1,6} +(.*)$`)
	pageLink   = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	notAnchor  = regexp.MustCompile(`[^\pL\pN_ -]`)
	pageInText = regexp.MustCompile(`(?:^|[^\w./-])((?:docs/(?:[a-z]+/)?)?[a-z0-9][a-z0-9-]*\.md)(#[a-z0-9-]+)?`)
)

// anchors are the names by which the headings of a page are linked, made as
// GitHub makes them.
func anchors(text string) map[string]bool {
	set := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(fence.ReplaceAllString(text, ""), -1) {
		name := pageLink.ReplaceAllString(m[1], "]")
		name = strings.ReplaceAll(notAnchor.ReplaceAllString(strings.ToLower(strings.TrimSpace(name)), ""), " ", "-")
		for n, first := 1, name; set[name]; n++ {
			name = fmt.Sprintf("%s-%d", first, n)
		}
		set[name] = true
	}
	return set
}

// broken says which links of a page lead to a file or heading that is not there.
// there tells whether a path that is no page exists.
func (ps pages) broken(page, text string, there func(string) bool) (problems []string) {
	text = fence.ReplaceAllString(text, "")
	for _, m := range pageLink.FindAllStringSubmatch(text, -1) {
		if strings.Contains(m[1], ":") { // another site
			continue
		}
		to, anchor, _ := strings.Cut(m[1], "#")
		target := page
		if to != "" {
			target = path.Join(path.Dir(page), to)
		}
		heads, isPage := ps[target]
		switch {
		case !isPage && !there(target):
			problems = append(problems, fmt.Sprintf("%s: %s: there is no such file", page, m[1]))
		case isPage && anchor != "" && !heads[anchor]:
			problems = append(problems, fmt.Sprintf("%s: %s: there is no such heading", page, m[1]))
		}
	}
	return problems
}

// named says which pages the program names in its texts that are not there.
func (ps pages) named(t *tree) (problems []string) {
	for _, f := range t.files {
		if f.test {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			lit, ok := n.(*ast.BasicLit)
			if !ok || lit.Kind != token.STRING {
				return true
			}
			for _, m := range pageInText.FindAllStringSubmatch(lit.Value, -1) {
				if strings.Trim(lit.Value, "\"`") == m[1] && !strings.Contains(m[1], "/") {
					continue // a file that the program writes
				}
				heads, there := ps[m[1]]
				if !there || m[2] != "" && !heads[m[2][1:]] {
					problems = append(problems, fmt.Sprintf("%s: there is no %s%s", t.at(lit), m[1], m[2]))
				}
			}
			return true
		})
	}
	return problems
}

// releasedAddresses are the pages that released programs, examples and alerts name. They must stay, whatever today's program prints.
const releasedAddresses = `cluster/groups.md cluster/setup.md guides/buckets.md guides/containers.md guides/devices.md
guides/drives.md guides/keys.md guides/mounts.md guides/nfs.md guides/outside.md guides/policies.md guides/upgrade.md guides/users.md
guides/recovery.md#6-after-a-theft internals/formats.md internals/promises.md reference/config.md start/install.md
guides/monitoring.md#a-certificate-expires guides/monitoring.md#a-copy-could-not-be-written-for-a-day
guides/monitoring.md#a-copy-of-the-metadata-is-old guides/monitoring.md#a-drive-is-unreachable
guides/monitoring.md#a-server-does-not-answer guides/monitoring.md#a-volume-is-full-or-will-be guides/monitoring.md#copies-are-missing
guides/monitoring.md#damaged-copies guides/monitoring.md#data-cannot-be-read guides/monitoring.md#nothing-can-be-written
guides/monitoring.md#something-else-needs-attention guides/monitoring.md#the-disk-of-the-metadata-is-nearly-full`

// TestLinks follows the links between the pages of the manual, and to them from
// what the program prints.
func TestLinks(t *testing.T) {
	top, err := root()
	if err != nil {
		t.Fatal(err)
	}
	there := func(name string) bool {
		_, err := os.Stat(filepath.Join(top, filepath.FromSlash(name)))
		return err == nil
	}
	ps, texts := pages{}, map[string]string{}
	for _, name := range tracked(t, top) {
		if filepath.Ext(name) != ".md" || !there(name) || strings.HasPrefix(filepath.ToSlash(name), "test/released/") { // whose manual is elsewhere
			continue
		}
		b, err := os.ReadFile(filepath.Join(top, name))
		if err != nil {
			t.Fatal(err)
		}
		name = filepath.ToSlash(name)
		texts[name], ps[name] = string(b), anchors(string(b))
	}
	if len(ps) < 20 {
		t.Fatalf("only %d pages", len(ps))
	}
	for _, name := range sortedKeys(texts) {
		report(t, ps.broken(name, texts[name], there))
	}
	report(t, ps.named(whole(t)))
	for address := range strings.FieldsSeq(releasedAddresses) {
		report(t, ps.broken("docs/a released version", "]("+address+")", there))
	}
}

func TestLinksRule(t *testing.T) {
	one := "# One\n## `[backup]`\n## A disk died?\n## Twice\n## Twice\n```\n# no heading, [no](link)\n```\n"
	ps := pages{"docs/one.md": anchors(one), "README.md": {}}
	for _, a := range []string{"one", "backup", "a-disk-died", "twice", "twice-1"} {
		if !ps["docs/one.md"][a] {
			t.Errorf("no anchor %q in %v", a, maps.Clone(ps["docs/one.md"]))
		}
	}
	there := func(name string) bool { return name == "internal/a.go" }
	expect(t, ps.broken("docs/one.md", one+"[a](#one) [b](../README.md) [c](../internal/a.go) [d](https://x.test/#y)", there))
	expect(t, ps.broken("README.md", "[a](docs/one.md#two) [b](docs/two.md)", there), "no such heading", "no such file")

	tr := sample(t, "a.go", "package a\nconst s = `see docs/one.md, docs/one.md#twice, FORMAT.md`\n", "b.go", "package a\nconst t = \"see docs/guides/two.md, docs/one.md#no or one.md\"\n")
	expect(t, ps.named(tr), "docs/guides/two.md", "docs/one.md#no", "no one.md")
}
