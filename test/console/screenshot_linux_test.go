package console

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
)

var screenshot = flag.Bool("screenshot", false, "write the pictures of the README and the home guide")

const homeGuide = "../../docs/start"

var (
	boldText = regexp.MustCompile(`\*\*([^*]+)\*\*`)
	imageRef = regexp.MustCompile(`!\[[^\]]*\]\(([^)]+)\)`)
)

// reader follows a page of the home guide in the browser. The page prints the console's labels in bold, and nothing else.
type reader struct {
	*home
	name string
	used map[string]bool // has each label and picture of the page
}

// follow runs the steps of a page. They must use all its labels and take all its pictures, and no others.
func (r *home) follow(name string, steps func(*reader)) {
	r.Helper()
	p := &reader{home: r, name: name, used: map[string]bool{}}
	text := strings.Join(strings.Fields(string(r.read(filepath.Join(homeGuide, name)))), " ")
	text = strings.ReplaceAll(text, "**Warning:**", "")
	for _, pattern := range []*regexp.Regexp{boldText, imageRef} {
		for _, match := range pattern.FindAllStringSubmatch(text, -1) {
			p.used[match[1]] = false
		}
	}
	steps(p)
	for label, used := range p.used {
		if !used {
			r.Errorf("%s has %q, which the test does not use", name, label)
		}
	}
}

func (p *reader) use(label string) {
	p.Helper()
	if _, ok := p.used[label]; !ok {
		p.Errorf("the test uses %q, which %s does not have", label, p.name)
	}
	p.used[label] = true
}

// choose presses buttons and links in turn. It ignores the number before a step of the set-up guide.
func (p *reader) choose(labels ...string) {
	p.Helper()
	for _, label := range labels {
		p.use(label)
		p.until(`document.querySelector('main').ariaBusy === 'false' && (b => (b?.click(), b))([...%s.querySelectorAll('button,a')].find(b =>
			b.checkVisibility() && !b.disabled && b.textContent.replace(/^\d/, '') === %q))`, inFront, label)
		p.awaitPage()
	}
}

// awaitPage lets the console handle a change of the address, so that the next step does not meet the previous page.
func (r *rig) awaitPage() {
	// The evaluation fails if the browser leaves the document, which the next step waits for.
	_, _ = chromedp.Run(r.ctx, chromedp.Evaluate[bool](`new Promise(done => requestAnimationFrame(() => setTimeout(done, 0, true)))`, chromedp.EvalAwaitPromise))
}

// enter sets the field that has a label. A list takes the value of an option.
func (p *reader) enter(label, value string) {
	p.Helper()
	p.use(label)
	p.until(`(f => f && (f.value = %[3]q, f.dispatchEvent(new Event('input', {bubbles: true})), f.dispatchEvent(new Event('change')), f.value === %[3]q))(
		[...%[1]s.querySelectorAll('label')].find(l => l.checkVisibility() && l.textContent === %[2]q)?.control)`, inFront, label, value)
}

// finds waits until the console shows some labels.
func (p *reader) finds(labels ...string) {
	p.Helper()
	for _, label := range labels {
		p.use(label)
		p.see(label)
	}
}

// picture crops the window to the elements of a selector. Only make screenshot writes the file.
func (p *reader) picture(file, selector string) {
	p.Helper()
	p.use(file)
	p.until(`document.querySelector(%q) && !document.querySelector('[aria-busy=true]')`, selector)
	var shown struct {
		page.Viewport
		Text string
	}
	p.must(json.Unmarshal([]byte(p.value(fmt.Sprintf(`(elements => {
		for (const toast of document.querySelectorAll('.toast')) toast.remove()
		document.activeElement.blur()
		const boxes = elements.map(e => e.getBoundingClientRect()).filter(b => b.height), margin = elements[0].matches('dialog') ? 0 : 12
		const x = Math.max(0, Math.min(...boxes.map(b => b.left)) - margin), y = Math.max(0, Math.min(...boxes.map(b => b.top)) - margin)
		return JSON.stringify({
			x: x + scrollX, y: y + scrollY, scale: 1, text: elements.map(e => e.innerText).join(),
			width: Math.min(innerWidth, Math.max(...boxes.map(b => b.right)) + margin) - x,
			height: Math.min(innerHeight, Math.max(...boxes.map(b => b.bottom)) + margin) - y,
		})
	})([...document.querySelectorAll(%q)])`, selector))), &shown))
	if strings.Contains(shown.Text, p.Name()) {
		p.Errorf("%s shows a temporary path:\n%s", file, shown.Text)
	}
	if !*screenshot {
		return
	}
	png, err := chromedp.Call(p.ctx, page.CaptureScreenshot, page.CaptureScreenshotParams{Clip: &shown.Viewport})
	p.must(err)
	p.must(os.WriteFile(filepath.Join(homeGuide, file), png.Data, 0o644))
}
