package kit

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/inert"
)

// About is the information that a page shows besides the code. Parse does not read it.
type About struct {
	Host    string
	Created time.Time
	Outlook string   // what would come back if the machine and its disks were gone
	Notes   []string // sentences
}

// width is the page width in characters. Mail programs break longer lines.
const width = 72

// Page returns the text to print or save. It returns fsapi.TooBig if the drives do not fit into the code.
func (k *Kit) Page(a About) (string, error) {
	payload, err := k.payload()
	if err != nil {
		return "", err
	}
	var b strings.Builder
	para := func(first, text string) { b.WriteString(wrap(first, inert.Line(text))) }
	head := func(title string) { b.WriteString("\n" + title + "\n") }

	fmt.Fprintf(&b, "STRAKE RECOVERY KIT %s (format %d)\n", k.Key.ID(), version)
	para("", fmt.Sprintf("For store %s on %s, made on %s.", k.Store.String()[:8], a.Host, a.Created.Format("2 January 2006")))

	head("KEEP IT SAFE, AND NOT ON THE SERVER")
	para("", "With this page and one of the drives, anybody can read all your files and act as your server. "+
		"With the bucket keys in it, they can do so from anywhere, and delete what is in the bucket. "+
		"If it gets into other hands, run 'strake kit remove "+k.Key.ID()+"' and change the bucket keys.")

	head("WHAT COMES BACK (as of the day it was made)")
	for _, text := range append([]string{a.Outlook}, a.Notes...) {
		para("", text)
	}

	if k.Cluster {
		head("IF ALL VOTERS OF THE CLUSTER ARE GONE")
		para("", "While a voter is left, run 'strake cluster check' there instead, unless the password is lost. "+
			"The kit stays valid when nodes are added or replaced.")
	} else {
		head("IF THE SERVER IS GONE")
	}
	para("a) ", "Install Strake on another machine. Plug in and mount the disks and NAS folders that are left. The old server must be off.")
	para("b) ", "Copy this file there as kit.txt. From paper, type only the numbered lines below into it. Strake names a line that has a typing error.")
	para("c) ", "Run: strake recover kit.txt")
	para("d) ", "Start the server with the command that it prints.")

	head("WHERE THE DATA IS")
	if k.Engine.Where != "" {
		para("- ", "the metadata: "+k.Engine.describe())
	}
	for i := range k.Drives {
		p := &k.Drives[i]
		name := p.Name
		if k.Cluster && strings.HasPrefix(p.Where, "/") { // a path is listed once, for all nodes that use it
			name = "on one or more nodes"
		}
		para("- ", name+": "+p.describe())
	}

	lines := codeLines(payload)
	head(fmt.Sprintf("THE CODE (%d lines; upper or lower case; O is 0, and I and L are 1)", len(lines)))
	return b.String() + strings.Join(lines, "\n") + "\n", nil
}

func (p *Place) describe() string {
	switch {
	case p.LacksKeys():
		return p.Where + " (its keys are NOT in this kit)"
	case p.Keys.SecretKey != "":
		return p.Where + " (its keys are in the code)"
	}
	return p.Where
}

// wrap breaks a text into lines. The first one begins with first, and the others are indented as far.
func wrap(first, text string) (out string) {
	line, empty := first, true
	for word := range strings.FieldsSeq(text) {
		if !empty && utf8.RuneCountInString(line+" "+word) > width {
			out, line, empty = out+line+"\n", strings.Repeat(" ", len(first)), true
		}
		if !empty {
			line += " "
		}
		line, empty = line+word, false
	}
	return out + line + "\n"
}
