package kit

import (
	"archive/zip"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"mime/quotedprintable"
	"os"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// sample is the kit of testdata/kit-1.txt.
func sample() *Kit {
	k := &Kit{Cluster: true, Drives: []Place{
		{Name: "cloud", Where: "s3://family/strake?region=eu-central-1", Keys: api.BucketKeys{AccessKey: "EXAMPLEACCESSKEY", SecretKey: "example/Secret+Key0O1lI"}},
		{Name: "disk1", Where: "/mnt/Fotos für alle/strake"},
	}}
	copy(k.Store[:], "0123456789abcdef")
	copy(k.Key[:], "an example, not a key")
	return k
}

func page(t testing.TB, k *Kit) string {
	t.Helper()
	text, err := k.Page(About{Host: "attic", Created: time.Date(2026, 12, 26, 0, 0, 0, 0, time.UTC), Outlook: "If this machine and its disks are gone, files, people and settings come back from cloud."})
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// People keep a kit for years: never change this file.
func TestReadsFormat1(t *testing.T) {
	text, err := os.ReadFile("testdata/kit-1.txt")
	if err != nil {
		t.Fatal(err)
	}
	if k, err := Parse(text); err != nil || !reflect.DeepEqual(k, sample()) {
		t.Fatalf("got %+v, %v", k, err)
	}
	if id := sample().Key.ID(); !strings.Contains(string(text), "KIT "+id) {
		t.Errorf("the key has the id %s now, and would not find its wrapping", id)
	}
}

// The page of a cluster must not send its reader into a recovery when one node has died, or name one node for a path
// that all have.
func TestPageOfACluster(t *testing.T) {
	for cluster, wants := range map[bool][]string{
		true:  {"While a voter is left, run 'strake cluster check'", "- on one or more nodes: /mnt/Fotos", "- cloud: s3://"},
		false: {"IF THE SERVER IS GONE\na) ", "- disk1: /mnt/Fotos"},
	} {
		k := sample()
		k.Cluster = cluster
		for _, want := range wants {
			if text := page(t, k); !strings.Contains(text, want) {
				t.Errorf("the page lacks %q:\n%s", want, text)
			}
		}
	}
}

func TestReadsWhatPeopleMakeOfIt(t *testing.T) {
	text := page(t, sample())
	code := text[strings.Index(text, "\n01:")+1:]
	wide := []byte("\xff\xfe")
	for _, u := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		wide = binary.LittleEndian.AppendUint16(wide, u)
	}
	var broken strings.Builder
	for line := range strings.Lines(code) {
		broken.WriteString(line[:28] + "\n" + line[29:])
	}
	markup := strings.NewReplacer("\n", "</span></p><p class=a1><span>", " ", "&nbsp;").Replace(text)
	var mail, word strings.Builder
	quoted := quotedprintable.NewWriter(&mail)
	fmt.Fprint(quoted, strings.ReplaceAll(markup, "&nbsp;", "\u00a0"))
	quoted.Close()
	archive := zip.NewWriter(&word)
	document, _ := archive.Create("word/document.xml")
	fmt.Fprint(document, strings.NewReplacer("\n", "</w:t></w:p><w:p><w:t>", " ", "</w:t><w:t> ").Replace(text))
	archive.Close()
	for name, variant := range map[string]string{
		"HTML":          markup,
		"HTML mail":     mail.String(),
		"attachment":    "Content-Transfer-Encoding: base64\r\n\r\n" + regexp.MustCompile(`.{76}`).ReplaceAllString(base64.StdEncoding.EncodeToString([]byte(text)), "$0\r\n") + "\r\n--part--",
		"YAML binary":   "kit: !!binary |\n  " + regexp.MustCompile(`.{64}`).ReplaceAllString(base64.StdEncoding.EncodeToString([]byte(text)), "$0\n  "),
		"Word":          word.String(),
		"RTF":           `{\rtf1\ansi ` + strings.NewReplacer("\n", `\par\f0\fs24 `, " ", `\'a0`).Replace(text) + "}",
		"JSON":          `{"notes":` + strconv.QuoteToASCII(strings.ReplaceAll(text, " ", "\u00a0")) + "}",
		"no numbers":    regexp.MustCompile(`\d\d:`).ReplaceAllString(code, ""),
		"no blanks":     strings.Join(strings.Fields(text), ""),
		"narrow":        strings.ReplaceAll(text, " ", "\n> "),
		"dashes":        strings.ReplaceAll(code, " ", "–"),
		"full width":    strings.NewReplacer("0", "０", "A", "ａ").Replace(code),
		"UTF-16, cut":   string(wide[:len(wide)-1]),
		"as it is":      text,
		"Notepad":       "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"),
		"UTF-16":        string(wide),
		"old Mac":       strings.ReplaceAll(text, "\n", "\r"),
		"quoted":        "On Monday at 10:30, you wrote:\n> > " + strings.ReplaceAll(text, "\n", "\n> > "),
		"quoted, twice": text + "\n> " + strings.ReplaceAll(text, "\n", "\n> "),
		"one line":      strings.ReplaceAll(text, "\n", " ") + "Sent from my phone",
		"broken lines":  broken.String(),
		"hard spaces":   strings.ReplaceAll(text, " ", "\u00a0"),
		"typed":         strings.NewReplacer("0", "o", "1", "l", ":", "", " ", "-").Replace(strings.ToLower(code)),
		"no groups":     strings.ReplaceAll(code, " ", ""),
		"short numbers": strings.ReplaceAll("\n"+code, "\n0", "\n"),
	} {
		if k, err := Parse([]byte(variant)); err != nil || !reflect.DeepEqual(k, sample()) {
			t.Errorf("%s: got %+v, %v", name, k, err)
		}
	}
}

func TestNamesTheWrongLine(t *testing.T) {
	payload, _ := sample().payload()
	lines := codeLines(payload)
	for n, line := range lines {
		with := func(changed string) {
			t.Helper()
			text := strings.Replace(strings.Join(lines, "\n"), line, changed, 1)
			_, err := Parse([]byte(text))
			if !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), fmt.Sprintf("line %02d ", n+1)) || strings.Count(err.Error(), "line ") != 1 {
				t.Fatalf("%q for %q: %v", changed, line, err)
			}
		}
		with("")
		with(line[:10] + line[11:])
		for i := len("01: "); i < len(line); i++ {
			if at := strings.IndexByte(alphabet, line[i]); at >= 0 {
				with(line[:i] + string(alphabet[(at+i%31+1)%32]) + line[i+1:])
			}
		}
	}
}

func TestRefusals(t *testing.T) {
	other := sample()
	other.Key[3]++
	a, _ := sample().payload()
	b, _ := other.payload()
	newer := append([]byte{version + 1}, a[1:]...)
	for want, text := range map[string]string{
		"no recovery kit":         "[data]\ndir = \"/var/lib/strake\"\n",
		"different recovery kits": page(t, sample()) + page(t, other),
		"one kit at a time":       strings.Join(append(codeLines(b)[:2], codeLines(a)[2:]...), "\n"),
		"install a newer one":     strings.Join(codeLines(newer), "\n"),
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

// FuzzParse also spells its input as a payload with right checksums, which a mutated text would never have.
func FuzzParse(f *testing.F) {
	payload, _ := sample().payload()
	f.Add([]byte(page(f, sample())))
	f.Add(payload[headLen : headLen+binary.BigEndian.Uint16(payload[1:])])
	f.Fuzz(func(t *testing.T, in []byte) {
		_, _ = Parse(in)
		if linesFor(len(in)) > maxLines {
			return
		}
		b := append(binary.BigEndian.AppendUint16([]byte{version}, uint16(len(in))), in...)
		b = binary.BigEndian.AppendUint32(b, checksum(b))
		b = append(b, make([]byte, linesFor(len(in))*lineBytes-len(b))...)
		k, err := Parse([]byte(strings.Join(codeLines(b), "\n")))
		if err != nil {
			return
		}
		text, err := k.Page(About{})
		if err != nil {
			return
		}
		if again, err := Parse([]byte(text)); err != nil || again.Key != k.Key || !reflect.DeepEqual(again.Drives, k.Drives) {
			t.Fatalf("%+v came back as %+v, %v", k, again, err)
		}
	})
}
