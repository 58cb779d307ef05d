package kit

import (
	"archive/zip"
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"html"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/textfile"
)

// decodings returns the possible decodings of a file, plain text first. The code's checksums show which is right,
// so formats need not be detected, and their decoders may be lenient.
func decodings(file []byte) (list []string) {
	plain := string(textfile.Decode(file))
	for _, text := range []string{plain, fromHexEscapes(plain), fromBase64(plain), fromDocument(file)} {
		if text != "" && !slices.Contains(list, text) {
			list = append(list, text, fromMarkup(text), fromRTF(text), fromJSON(text))
		}
	}
	return slices.Compact(list)
}

// fromHexEscapes decodes quoted-printable and percent encoding.
func fromHexEscapes(text string) string {
	return regexp.MustCompile(`=\r?\n|[=%][0-9A-Fa-f]{2}`).ReplaceAllStringFunc(text, func(escape string) string {
		b, _ := hex.DecodeString(escape[1:]) // a soft line break stands for nothing
		return string(b)
	})
}

// fromBase64 decodes the blocks of base64 in a text, such as the attachments of a mail. Their lines may
// be indented, quoted or joined.
func fromBase64(text string) string {
	var out strings.Builder
	for _, block := range regexp.MustCompile(`(?:[A-Za-z0-9+/]{60,}\r?\n?[ \t>]*)+[A-Za-z0-9+/]*`).FindAllString(text, -1) {
		block = strings.NewReplacer(" ", "", "\t", "", ">", "").Replace(block)
		b, _ := base64.RawStdEncoding.DecodeString(block) // the part before an error may suffice
		out.Write(textfile.Decode(b))
		out.WriteByte('\n')
	}
	return out.String()
}

// fromDocument returns up to MaxSize bytes of the XML of a Word or OpenDocument file, or of the text files
// in a ZIP archive.
func fromDocument(file []byte) string {
	archive, err := zip.NewReader(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return ""
	}
	var out strings.Builder
	for _, f := range archive.File {
		if f.Name != "word/document.xml" && f.Name != "content.xml" && !strings.HasSuffix(f.Name, ".txt") {
			continue
		}
		if r, err := f.Open(); err == nil {
			_, _ = io.CopyN(&out, r, int64(MaxSize-out.Len())) // the part before an error may suffice
			_ = r.Close()                                      // it was only read
		}
	}
	return out.String()
}

// fromMarkup removes the tags of HTML and XML.
func fromMarkup(text string) string {
	text = regexp.MustCompile(`(?i)<(?:w:|text:)?(?:br|p|div|li|tr|line-break)\b[^<>]*>`).ReplaceAllString(text, "\n")
	return html.UnescapeString(regexp.MustCompile(`<[^<>]*>`).ReplaceAllString(text, ""))
}

// fromRTF removes the control words of RTF, and its characters beyond ASCII.
func fromRTF(text string) string {
	text = regexp.MustCompile(`\\(?:par|line)\b`).ReplaceAllString(text, "\n")
	return regexp.MustCompile(`\\'[0-9a-fA-F]{2}|\\[a-zA-Z]+(?:-?\d+)?`).ReplaceAllString(text, " ")
}

// fromJSON removes the escapes of JSON strings, as in the export of a password manager.
func fromJSON(text string) string {
	return regexp.MustCompile(`\\[rt]|\\u[0-9a-fA-F]{4}`).ReplaceAllString(strings.ReplaceAll(text, `\n`, "\n"), " ")
}
