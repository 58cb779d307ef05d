package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

const dashboard = "../../deploy/monitoring/dashboard.json"

// board is what this test looks at of Grafana's model.
type board struct {
	SchemaVersion int
	Templating    struct {
		List []struct {
			Name, Type string
			Query      any
		}
	}
	Panels []struct {
		ID      int
		Type    string
		Title   string
		GridPos struct{ X, Y, W, H int }
		Targets []struct {
			Expr  string
			RefID string
		}
	}
}

var (
	// variables are Grafana's, with something that Prometheus reads in their place.
	variables = strings.NewReplacer("$__rate_interval", "5m", "$instance", ".*")
)

// TestDashboard has Prometheus read every query. That the metrics in them are there, and
// have the labels, TestAlerts sees on a real server.
func TestDashboard(t *testing.T) {
	b := readBoard(t)
	rules := "groups:\n- name: dashboard\n  rules:\n"
	ids, filled := map[int]string{}, map[[2]int]string{}
	for i, p := range b.Panels {
		if ids[p.ID] != "" || p.ID == 0 || p.Title == "" {
			t.Errorf("panels %q and %q have the id %d", ids[p.ID], p.Title, p.ID)
		}
		ids[p.ID] = p.Title
		for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
			for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
				if was := filled[[2]int{x, y}]; was != "" || x >= 24 {
					t.Fatalf("%q lies on %q, or beside the page", p.Title, was)
				}
				filled[[2]int{x, y}] = p.Title
			}
		}
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("%q asks for nothing", p.Title)
		}
		for _, q := range p.Targets {
			rules += fmt.Sprintf("  - record: panel_%d_%s\n    expr: %q\n", i, q.RefID, variables.Replace(q.Expr))
		}
	}
	file := t.TempDir() + "/rules.yml"
	if err := os.WriteFile(file, []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "", "check", "rules", file)
}

func readBoard(t *testing.T) (b board) {
	t.Helper()
	text, err := os.ReadFile(dashboard)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &b); err != nil {
		t.Fatal(err)
	}
	return b
}

// selector is a metric with its labels in a query.
var (
	selector = regexp.MustCompile(`(strake_\w+)(?:\{([^}]*)\})?`)
	matcher  = regexp.MustCompile(`(\w+)(=~|=)"([^"]*)"`)
)

// checkNames compares what the files here ask for with what a server has said.
func checkNames(t *testing.T, scrapes ...scrape) {
	t.Helper()
	var said strings.Builder
	for _, s := range scrapes {
		for name := range s.series {
			fmt.Fprintln(&said, name)
		}
	}
	all := said.String()
	check := func(where, query string) {
		for _, m := range selector.FindAllStringSubmatch(query, -1) {
			line := "(?m)^" + m[1] + `(\{.*\})?$`
			if !regexp.MustCompile(line).MatchString(all) {
				t.Errorf("%s: no server has the metric %s", where, m[1])
				continue
			}
			for _, l := range matcher.FindAllStringSubmatch(m[2], -1) {
				if l[1] == "instance" || l[2] != "=" {
					continue
				}
				if !regexp.MustCompile(`(?m)^` + m[1] + `\{.*\b` + l[1] + `="` + l[3] + `"`).MatchString(all) {
					t.Errorf("%s: %s never has %s", where, m[1], l[0])
				}
			}
		}
	}
	text, err := os.ReadFile(rules)
	if err != nil {
		t.Fatal(err)
	}
	check(rules, string(text))
	for _, p := range readBoard(t).Panels {
		for _, q := range p.Targets {
			check(p.Title, q.Expr)
		}
	}
	page, err := os.ReadFile("../../docs/reference/rest.md")
	if err != nil {
		t.Fatal(err)
	}
	common, _, _ := strings.Cut(string(page), "\n### Metrics of optional") // the later sections need features that these servers do not use
	for _, name := range regexp.MustCompile(`strake_\w*[a-z]\b`).FindAllString(common, -1) {
		if !regexp.MustCompile(`(?m)^` + name + `(_count)?(\{.*\})?$`).MatchString(all) {
			t.Errorf("docs/reference/rest.md: no server has the metric %s", name)
		}
	}
}
