package s3

import (
	"encoding/xml"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
)

// namespace is that of the documents of S3.
const namespace = "http://s3.amazonaws.com/doc/2006-03-01/"

// maxNodes bounds the elements and attributes of a request's XML. The list of 10,000 parts, each
// with a checksum, has 40,000.
const maxNodes = 100_000

// mayDeleteSome refuses a request for many deletions before its body is read, if its sender can
// delete nothing in the bucket. Each key is still checked by itself.
func (q *request) mayDeleteSome() error {
	if q.b.rules.Reachable(q.who) {
		return nil
	}
	err := q.allow("s3:DeleteObject", "*")
	if err != nil && q.allow("s3:DeleteObjectVersion", "*") == nil {
		return nil
	}
	return err
}

// ownerXML is a user as S3 shows one.
type ownerXML struct {
	ID          string
	DisplayName string
}

func ownerOf(account string) ownerXML {
	return ownerXML{iam.CanonicalID(account), iam.AccountName(account)}
}

// several are elements of a document. More than any document may have are refused before they
// take memory.
type several[T any] []T

// UnmarshalXML implements xml.Unmarshaler; it is called for each element.
func (s *several[T]) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if len(*s) == maxParts {
		return refuse("MalformedXML", "there are more than %d elements %s", maxParts, start.Name.Local)
	}
	var one T
	if err := d.DecodeElement(&one, &start); err != nil {
		return err
	}
	*s = append(*s, one)
	return nil
}

// stamp is a time as documents have it.
func stamp(t time.Time) string { return string(appendStamp(nil, t)) }

func appendStamp(b []byte, t time.Time) []byte {
	t = api.NearTime(t).UTC()
	b = t.AppendFormat(b, time.RFC3339) // the only layout that is fast
	ms := t.Nanosecond() / 1e6
	return append(b[:len(b)-1], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z')
}

// httpTime is a time as headers have it.
func httpTime(t time.Time) string { return api.NearTime(t).UTC().Format(http.TimeFormat) }
