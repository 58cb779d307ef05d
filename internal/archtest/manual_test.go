package archtest

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	codeSpan     = regexp.MustCompile("`[^`]*`")
	clusterWord  = regexp.MustCompile(`(?i)\b(clusters?|nodes?|leaders?|voters?|metadata groups?|doors?)\b`)
	ofKubernetes = regexp.MustCompile(`(?i)^(cluster|node)s?$`)
)

// maxClusterLinks is how many lines of a page for one server may point to the part on clusters.
const maxClusterLinks = 2

// clusterTalk lists the lines of a page that the owner of one server should not have to read.
func clusterTalk(page, text string) (problems []string) {
	var links int
	for line := range strings.Lines(fence.ReplaceAllString(text, "")) {
		if strings.Contains(line, "](../cluster/") {
			if links++; links <= maxClusterLinks {
				continue
			}
		}
		prose := codeSpan.ReplaceAllString(pageLink.ReplaceAllString(line, "]"), "")
		for _, word := range clusterWord.FindAllString(prose, -1) {
			if path.Base(page) != "containers.md" || !ofKubernetes.MatchString(word) {
				problems = append(problems, fmt.Sprintf("%s: %q belongs in docs/cluster: %s", page, word, strings.TrimSpace(line)))
			}
		}
	}
	return problems
}

// TestManual checks that the table of contents leads to every page, and that the pages for one server leave clusters out.
func TestManual(t *testing.T) {
	top, err := root()
	if err != nil {
		t.Fatal(err)
	}
	read := func(page string) string {
		text, err := os.ReadFile(filepath.Join(top, "docs", filepath.FromSlash(page)))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	contents := read("README.md")
	var checked int
	for _, name := range tracked(t, top) {
		page, ok := strings.CutPrefix(filepath.ToSlash(name), "docs/")
		if !ok || path.Ext(page) != ".md" || page == "README.md" {
			continue
		}
		if !strings.Contains(contents, "]("+page+")") {
			t.Errorf("docs/README.md does not list %s", page)
		}
		if part := path.Dir(page); part == "start" || part == "guides" {
			report(t, clusterTalk(name, read(page)))
			checked++
		}
	}
	if checked < 10 {
		t.Errorf("only %d pages for one server were found", checked)
	}
}

func TestManualRule(t *testing.T) {
	const link = "For a cluster, see [this](../cluster/setup.md).\n"
	expect(t, clusterTalk("a.md", link+link+"`--door` and an inode\n```\nstrake cluster init\n```\n"))
	expect(t, clusterTalk("a.md", link+link+link+"Every Door.\n"), `"cluster"`, `"Door"`)
	expect(t, clusterTalk("containers.md", "A node of the cluster is a voter.\n"), `"voter"`)
}
