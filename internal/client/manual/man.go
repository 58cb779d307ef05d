package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/core/config"
)

// WritePages writes the manual pages into a directory: one of the program, one of each of
// its commands, and one of the configuration.
func WritePages(dir string, app *kong.Application, aliases []Alias) error {
	pages := map[string]string{"strake.1": programPage(app, aliases), "strake.toml.5": configPage(config.Reference())}
	for _, n := range app.Children {
		if !n.Hidden {
			pages["strake-"+n.Name+".1"] = commandPage(n)
		}
	}
	for name, text := range pages {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// roff builds a manual page with the macros of man(7).
type roff struct{ strings.Builder }

func newPage(name string, section int, about string) *roff {
	r := &roff{}
	fmt.Fprintf(r, ".TH %s %d \"\" \"Strake\" \"Strake\"\n.nh\n.ad l\n", strings.ToUpper(name), section)
	r.section("Name")
	fmt.Fprintf(r, "%s \\- %s\n", escape(name), escape(about))
	return r
}

func (r *roff) section(title string)    { fmt.Fprintf(r, ".SH %s\n", strings.ToUpper(escape(title))) }
func (r *roff) subsection(title string) { fmt.Fprintf(r, ".SS \"%s\"\n", escape(title)) }

// item writes a term and its description.
func (r *roff) item(word, text string) {
	fmt.Fprintf(r, ".TP\n.B %s\n%s\n", escape(word), escapeLine(text))
}

// code writes lines verbatim, as an indented block.
func (r *roff) code(lines []string) {
	fmt.Fprint(r, ".PP\n.RS 4\n.nf\n")
	for _, l := range lines {
		fmt.Fprintln(r, escapeLine(l))
	}
	fmt.Fprint(r, ".fi\n.RE\n")
}

// text writes help text, in which blank lines separate paragraphs and examples are indented.
func (r *roff) text(s string) {
	for part := range strings.SplitSeq(s, "\n\n") {
		lines := strings.Split(strings.Trim(part, "\n"), "\n")
		switch {
		case lines[0] == "":
		case strings.HasPrefix(lines[0], "    "):
			for i := range lines {
				lines[i] = strings.TrimPrefix(lines[i], "    ")
			}
			r.code(lines)
		default:
			fmt.Fprintf(r, ".PP\n%s\n", escapeLine(strings.Join(lines, " ")))
		}
	}
}

// escape escapes the characters that troff would interpret.
func escape(s string) string {
	return strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n", " ", `"`, `\(dq`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`).Replace(s)
}

// escapeLine is like escape, but also protects a leading dot, which would start a troff request.
func escapeLine(s string) string {
	if s = escape(s); strings.HasPrefix(s, ".") {
		return `\&` + s
	}
	return s
}

func (r *roff) flags(fs []*kong.Flag) {
	for _, f := range fs {
		if f.Hidden || f.Name == "help" {
			continue
		}
		word, text := flagText(f)
		r.item(word, mdTick.Replace(text))
	}
}

func programPage(app *kong.Application, aliases []Alias) string {
	r := newPage("strake", 1, strings.TrimSuffix(app.Help, "."))
	r.section("Synopsis")
	r.text("strake COMMAND [ARGUMENT]...")
	r.section("Commands")
	for _, t := range tasks(app) {
		r.subsection(t.title)
		for _, n := range t.commands {
			r.item("strake-"+n.Name+"(1)", Summary(n))
		}
	}
	r.section("Aliases")
	r.text(aboutAliases)
	for _, a := range aliases {
		r.item("strake "+a.Old, "strake "+a.New)
	}
	r.section("Options")
	r.text("Every command takes:")
	r.flags(app.Flags)
	r.section("Exit status")
	for _, e := range exits {
		r.item(e[0], e[1])
	}
	r.section("Files")
	r.item("/var/lib/strake", "Data directory of a server that runs as root. Keep a copy of the file 'password' in it elsewhere.")
	r.item("/etc/strake/strake.toml", "Configuration of the server that systemd starts: strake.toml(5).")
	r.section("See also")
	r.text("strake.toml(5). 'strake help COMMAND' shows the help of a command.")
	return r.String()
}

func commandPage(top *kong.Node) string {
	r := newPage("strake-"+top.Name, 1, Summary(top))
	r.section("Synopsis")
	Walk(top, top.Name, func(path string, n *kong.Node) {
		if len(n.Children) == 0 {
			r.text("strake " + strings.TrimSuffix(path+strings.TrimPrefix(n.Summary(), strings.TrimPrefix(n.Path(), "strake ")), " "))
		}
	})
	r.section("Description")
	Walk(top, top.Name, func(path string, n *kong.Node) {
		if n != top {
			r.subsection("strake " + path)
		}
		r.text(n.Help)
		r.text(n.Detail)
		for _, p := range n.Positional {
			r.item(p.Summary(), p.Help)
		}
		r.flags(n.Flags)
	})
	r.section("See also")
	r.text("strake(1), which has the options that every command takes.")
	return r.String()
}

// These strip Markdown links, code spans and emphasis.
var (
	mdLink = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
	mdTick = strings.NewReplacer("`", "", "**", "")
)

// configPage converts the configuration reference from Markdown to strake.toml(5).
func configPage(md string) string {
	r := newPage("strake.toml", 5, "configuration of a Strake server")
	r.section("Description")
	stripMarkdown := func(s string) string { return mdTick.Replace(mdLink.ReplaceAllString(s, "$1")) }
	var code, text []string
	inCode := false
	flush := func() {
		r.text(stripMarkdown(strings.Join(text, "\n")))
		text = nil
	}
	for l := range strings.SplitSeq(md, "\n") {
		switch {
		case strings.HasPrefix(l, "```"):
			if flush(); inCode {
				r.code(code)
			}
			inCode, code = !inCode, nil
		case inCode:
			code = append(code, l)
		case strings.HasPrefix(l, "<!--"), strings.HasPrefix(l, "# "), strings.HasPrefix(l, "|---"):
		case strings.HasPrefix(l, "## "):
			flush()
			r.subsection(stripMarkdown(strings.TrimPrefix(l, "## ")))
		case strings.HasPrefix(l, "| key |"), strings.HasPrefix(l, "| value |"):
			flush()
		case strings.HasPrefix(l, "| "):
			cells := strings.Split(stripMarkdown(strings.Trim(l, "| ")), " | ")
			if len(cells) == 3 {
				r.item(cells[0]+" = "+cells[1], cells[2])
			} else {
				r.item(cells[0], strings.Join(cells[1:], " | "))
			}
		default:
			text = append(text, l)
		}
	}
	flush()
	r.section("See also")
	r.text("strake(1), strake-config(1)")
	return r.String()
}
