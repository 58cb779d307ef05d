package live

import (
	"strings"
	"testing"
)

// The guide on a terminal shows three layouts, and the rest on request.
func TestSetupShowsThreeLayouts(t *testing.T) {
	h := newHost(t)
	h.start("hot:1", h.disk("a"), h.disk("b"), h.disk("c"), h.nas())
	keyboard, stdin := terminal(t)
	cmd := h.strake("setup")
	cmd.Stdin = stdin
	out, err := cmd.StdoutPipe()
	h.must(err)
	cmd.Stderr = cmd.Stdout
	h.must(cmd.Start())
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) // it waits for the next answer
	// answer types a line, and returns the output up to the next question.
	answer := func(line string) (text string) {
		_, err := keyboard.WriteString(line)
		h.must(err)
		for buf := make([]byte, 1<<16); text == "" || strings.HasSuffix(text, "\n"); {
			n, err := out.Read(buf)
			h.must(err)
			text += string(buf[:n])
		}
		return text
	}
	text := answer("")
	for !strings.Contains(text, "Your choice") {
		text = answer("\n")
	}
	if !matches(`^  4  Show \d+ more layouts$`, text) || matches(`^  5 `, text) {
		t.Errorf("at first:\n%s", text)
	}
	if text = answer("4\n"); !matches(`^  5 `, text) || strings.Contains(text, "more layouts") {
		t.Errorf("on request:\n%s", text)
	}
	if text = answer("5\n"); !strings.Contains(text, "Copies: ") {
		t.Errorf("after the choice:\n%s", text)
	}
}
