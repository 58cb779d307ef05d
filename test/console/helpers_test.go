package console

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chromedp/chromedp"

	"github.com/strakefs/strake/test/harness"
)

// inFront is the dialog, or else the page, in JavaScript.
const inFront = `([...document.querySelectorAll('dialog')].at(-1) ?? document)`

// until waits for an expression to be true, also while the browser goes to another address.
func (r *rig) until(format string, args ...any) {
	r.Helper()
	js := fmt.Sprintf(format, args...)
	err := harness.Poll(harness.Timeout, func() error {
		ok, err := chromedp.Run(r.ctx, chromedp.Evaluate[bool]("!!("+js+")"))
		if err == nil && !ok {
			err = fmt.Errorf("not so: %s", js)
		}
		return err
	})
	if err != nil {
		r.Fatalf("%v\nThe page says:\n%s", err, r.value("document.body?.innerText ?? ''"))
	}
}

// value evaluates an expression that is a string.
func (r *rig) value(js string) string {
	r.Helper()
	text, err := chromedp.Run(r.ctx, chromedp.Evaluate[string](js))
	if err != nil {
		r.Fatalf("%s: %v", js, err)
	}
	return text
}

// fill enters values into the fields of the form in front, by their names. A checkbox takes "yes" or "no".
func (r *rig) fill(values map[string]string) {
	r.Helper()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		r.until(`(f => f && (f.type === 'checkbox' ? f.checked = %[3]q === 'yes' : f.value = %[3]q, f.dispatchEvent(new Event('input', {bubbles: true}))))(%[1]s.querySelector('[name="%[2]s"]'))`,
			inFront, name, values[name])
	}
}

// pick chooses the visible option that has a text. It reports whether there is one.
func (r *rig) pick(text string) bool {
	r.Helper()
	return r.value(fmt.Sprintf(`(l => (l?.click(), l ? 'yes' : ''))([...%s.querySelectorAll('.choices label')].find(l => l.offsetParent && l.innerText.includes(%q)))`, inFront, text)) != ""
}

// wrong waits for an error with a text beside a field.
func (r *rig) wrong(field, text string) {
	r.Helper()
	r.until(`%s.querySelector('[name="%s"]')?.closest('.field').querySelector('.error').textContent.match(%q)`, inFront, field, text)
}

// shot checks that the page fits a phone. With SHOTS set to a directory, it saves pictures of it there, at the
// widths of a desktop and a phone.
func (r *rig) shot(name string) {
	r.Helper()
	for _, screen := range []struct {
		name          string
		width, height int64
	}{{"phone", 390, 844}, {"desktop", 1280, 860}} {
		r.do(chromedp.EmulateViewport(screen.width, screen.height))
		if found := r.value(misfits + `().join('; ')`); found != "" {
			r.Errorf("%s does not fit a %s: %s", name, screen.name, found)
		}
		if dir := os.Getenv("SHOTS"); dir != "" {
			picture, err := chromedp.Run(r.ctx, chromedp.FullScreenshot(100))
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, name+"-"+screen.name+".png"), picture, 0o644)
			}
			if err != nil {
				r.Fatal(err)
			}
		}
	}
}

// quiet fails if the browser has reported anything but the refusals of requests, which bad input causes.
func (r *rig) quiet() {
	r.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, text := range r.strange {
		if !strings.Contains(text, "Failed to load resource: the server responded") {
			r.Error(text)
		}
	}
}
