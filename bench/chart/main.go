// Command chart draws the README's chart from the saved output of two benchmarks. See ../README.md.
//
// It owns: reading their tables, and the picture. It must not know any figure, or choose among the rows by their result.
package main

import (
	"cmp"
	"fmt"
	"html"
	"log"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go run ./bench/chart bench/results >docs/speed.svg")
	}
	svg, err := chart(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(svg)
}

// A bar is Strake's speed at one task, divided by that of the best peer.
type bar struct {
	label string
	ratio float64
}

// A panel is the result of one benchmark.
type panel struct {
	title string
	bars  []bar
}

// chart draws the results in dir as SVG.
func chart(dir string) (string, error) {
	var panels []panel
	for _, source := range []struct{ file, title string }{{"objects.txt", "S3"}, {"peers.txt", "Mount"}} {
		text, err := os.ReadFile(filepath.Join(dir, source.file))
		if err != nil {
			return "", err
		}
		peers, bars, err := parse(string(text))
		if err != nil {
			return "", fmt.Errorf("%s: %w", source.file, err)
		}
		against := peers[0]
		if len(peers) > 1 {
			against = "the better of " + strings.Join(peers, " and ")
		}
		panels = append(panels, panel{source.title + ", against " + against, bars})
	}
	return draw(panels), nil
}

var (
	columnGap = regexp.MustCompile(` {2,}`)
	rateUnit  = regexp.MustCompile(`,? (MiB)?/s$|, MiB$`)
	notSpeed  = regexp.MustCompile(`^(cpu|fetch|price|memory)-`)
)

// parse reads a table of bench/objects or of bench -groups peers, whose first column of figures is Strake's.
func parse(table string) (peers []string, bars []bar, err error) {
	lines := strings.Split(table, "\n")
	header := columnGap.Split(lines[0], -1)
	end := slices.IndexFunc(header, func(title string) bool { return title == "unit" || title == "to the best peer" })
	if end < 3 || !strings.EqualFold(header[1], "strake") {
		return nil, nil, fmt.Errorf("want a column for Strake, and then one for each peer: %q", lines[0])
	}
	for _, line := range lines[1:] {
		cells := columnGap.Split(strings.TrimSpace(line), -1)
		if len(cells) <= end || notSpeed.MatchString(cells[0]) {
			continue
		}
		figures := make([]float64, end-1)
		for i := range figures {
			if figures[i], err = strconv.ParseFloat(cells[i+1], 64); err != nil || figures[i] <= 0 {
				return nil, nil, fmt.Errorf("want positive figures: %q", line)
			}
		}
		ratio := slices.Min(figures[1:]) / figures[0] // of time or memory, less is better
		if strings.HasSuffix(cells[0], "/s") || strings.HasSuffix(cells[end], "/s") {
			ratio = figures[0] / slices.Max(figures[1:])
		}
		bars = append(bars, bar{label(cells[0]), ratio})
	}
	slices.SortStableFunc(bars, func(a, b bar) int { return cmp.Compare(b.ratio, a.ratio) })
	return header[2:end], bars, nil
}

// label is the name of a row for readers who do not know the benchmarks.
func label(row string) string {
	row = rateUnit.ReplaceAllString(row, "")
	return cmp.Or(map[string]string{
		"list 100 keys after a random one": "list from a random key",
		"seq-write":                        "write a large file",
		"seq-write-disk":                   "write a large file, until on disk",
		"programs-write":                   "write programs",
		"programs-write-disk":              "write programs, until on disk",
		"programs-read-cold":               "read programs, cold",
		"overwritten-read-cold":            "read an overwritten file, cold",
		"rand-read-cold":                   "random reads, cold",
		"seq-read-cold":                    "read a large file, cold",
		"seq-read-warm":                    "read a large file again",
		"create":                           "create small files",
		"unlink":                           "delete files",
		"fsync-latency":                    "write and fsync",
		"fsync-16":                         "fsync, 16 writers",
		"readdir":                          "list directories",
		"rand-read":                        "random reads",
		"rand-write":                       "random overwrites",
	}[row], row)
}

// rounded has two digits, or all before the point: never an exponent.
func rounded(ratio float64) string {
	if ratio >= 10 {
		return fmt.Sprintf("%.0f", ratio)
	}
	return fmt.Sprintf("%.2g", ratio)
}

// Sizes in pixels. Bars are on a logarithmic scale, so that half and twice the speed are equally long.
const (
	panelWidth = 420
	rowHeight  = 18
	top        = 34  // above the first bar
	parity     = 270 // from the left of a panel to the ratio 1
	doubling   = 30  // the length of a bar for twice or half the speed
	longest    = 3 * doubling
)

func draw(panels []panel) string {
	var rows int
	for _, p := range panels {
		rows = max(rows, len(p.bars))
	}
	var svg strings.Builder
	put := func(format string, args ...any) { fmt.Fprintf(&svg, format+"\n", args...) }
	width, height := len(panels)*panelWidth, top+rows*rowHeight+30
	put(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" font-family="sans-serif" font-size="12" fill="#1f2328">`, width, height)
	put(`<rect width="100%%" height="100%%" fill="#fff"/>`)
	for i, p := range panels {
		left := i*panelWidth + 12
		axis := i*panelWidth + parity
		put(`<text x="%d" y="20" font-weight="bold">%s</text>`, left, html.EscapeString(p.title))
		for row, b := range p.bars {
			y, length := top+row*rowHeight, min(int(math.Round(math.Abs(math.Log2(b.ratio))*doubling)), longest)
			x, figureX, colour := axis, axis+length+5, "#0b7285"
			if b.ratio < 1 {
				x, figureX, colour = axis-length, axis+5, "#d9480f"
			}
			put(`<text x="%d" y="%d">%s</text>`, left, y+11, html.EscapeString(b.label))
			put(`<rect x="%d" y="%d" width="%d" height="13" fill="%s"/>`, x, y, length, colour)
			put(`<text x="%d" y="%d" fill="%s">%s ×</text>`, figureX, y+11, colour, rounded(b.ratio))
		}
		put(`<path d="M%d %dv%d" stroke="#57606a"/>`, axis, top-3, len(p.bars)*rowHeight+1)
	}
	put(`<text x="12" y="%d" fill="#57606a">Right of the line Strake is ahead, left of it behind. The scale is logarithmic, and bars end at 8 ×.</text>`, height-10)
	put(`</svg>`)
	return svg.String()
}
