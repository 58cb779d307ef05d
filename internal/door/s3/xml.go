package s3

import (
	"encoding/xml"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// namespace is the XML namespace of S3.
const namespace = "http://s3.amazonaws.com/doc/2006-03-01/"

// maxXMLNodes bounds the elements and attributes of a request's XML. The list of 10,000 parts, each
// with a checksum, has 40,000.
const maxXMLNodes = 100_000

// ownerXML identifies a user in responses.
type ownerXML struct {
	ID          string
	DisplayName string
}

func ownerOf(account string) ownerXML {
	return ownerXML{iam.CanonicalID(account), iam.AccountName(account)}
}

// boundedList decodes repeated XML elements. It rejects more than objectmeta.MaxParts of them, to bound memory.
type boundedList[T any] []T

// UnmarshalXML implements xml.Unmarshaler; it is called for each element.
func (l *boundedList[T]) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if len(*l) == objectmeta.MaxParts {
		return apiErrorf("MalformedXML", "there are more than %d elements %s", objectmeta.MaxParts, start.Name.Local)
	}
	var one T
	if err := d.DecodeElement(&one, &start); err != nil {
		return err
	}
	*l = append(*l, one)
	return nil
}

// xmlTime formats t as ISO 8601 with milliseconds.
func xmlTime(t time.Time) string { return string(appendXMLTime(nil, t)) }

func appendXMLTime(b []byte, t time.Time) []byte {
	t = api.ClampTime(t).UTC()
	b = t.AppendFormat(b, time.RFC3339) // the only layout that is fast
	ms := t.Nanosecond() / 1e6
	return append(b[:len(b)-1], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z')
}

// httpTime formats t for a header.
func httpTime(t time.Time) string { return api.ClampTime(t).UTC().Format(http.TimeFormat) }
