package s3

import (
	"encoding/xml"
	"strings"
)

// lifeForm says how a lifecycle rule was written, where S3 has several ways to say the same. Terraform
// compares the document that it gets with the one that it put. The bits are stored; an earlier release
// drops them, and the rule then comes back in its shortest form.
type lifeForm uint16

const (
	formBare       lifeForm = 1 << iota // Prefix is in the rule itself, which has no Filter
	formAnd                             // the conditions are in an And
	formPrefix                          // an empty Prefix
	formLarger                          // ObjectSizeGreaterThan 0
	formExpiration                      // an Expiration that asks for nothing
	formNoDays                          // Days 0 beside another kind of expiration
	formNoMarker                        // ExpiredObjectDeleteMarker false
	formNoKeep                          // NewerNoncurrentVersions 0
)

func (f lifeForm) has(bit lifeForm) bool { return f&bit != 0 }

// given is the value of an element that may be missing. It notes in f that the element was there
// with the zero value.
func given[T comparable](element *T, f *lifeForm, bit lifeForm) (v T) {
	if element == nil {
		return v
	}
	if *element == v {
		*f |= bit
	}
	return *element
}

// element undoes given.
func element[T comparable](v T, f, bit lifeForm) *T {
	var zero T
	if v == zero && !f.has(bit) {
		return nil
	}
	return &v
}

// readFilter takes the conditions of a rule from wherever they stand. None is dropped: the rule would
// then delete more than it was meant to.
func (r *lifeRule) readFilter(x *lifeRuleXML) error {
	if x.Filter == nil && x.Prefix == nil {
		return refuse("MalformedXML", "A lifecycle rule needs a Filter")
	}
	if x.Filter == nil {
		r.Form |= formBare
	}
	if x.Filter != nil && x.Filter.And != nil {
		r.Form |= formAnd
	}
	for f := (&lifeFilterXML{Prefix: x.Prefix, And: x.Filter}); f != nil; f = f.And {
		if err := r.narrow(f); err != nil {
			return err
		}
	}
	return nil
}

// narrow adds the conditions of one element.
func (r *lifeRule) narrow(f *lifeFilterXML) error {
	prefix, larger := given(f.Prefix, &r.Form, formPrefix), given(f.Larger, &r.Form, formLarger)
	switch {
	case prefix != "" && r.Prefix != "" && prefix != r.Prefix, larger != 0 && r.Larger != 0, f.Smaller != nil && r.Smaller != 0:
		return refuse("MalformedXML", "A lifecycle rule has one Prefix, and one size of each kind")
	case larger < 0, f.Smaller != nil && *f.Smaller < 1:
		return refuse("InvalidArgument", "ObjectSizeGreaterThan must be at least 0, and ObjectSizeLessThan at least 1")
	case f.Smaller != nil:
		r.Smaller = *f.Smaller
	}
	r.Prefix, r.Larger, r.Tags = max(r.Prefix, prefix), max(r.Larger, larger), append(r.Tags, f.Tag...)
	return f.Others.refuse("a lifecycle filter")
}

// showFilter undoes readFilter.
func (r *lifeRule) showFilter(x *lifeRuleXML) {
	f := &lifeFilterXML{
		Prefix: element(r.Prefix, r.Form, formPrefix), Tag: r.Tags,
		Larger: element(r.Larger, r.Form, formLarger), Smaller: element(r.Smaller, 0, 0),
	}
	switch {
	case r.Form.has(formBare):
		x.Prefix = f.Prefix
	case r.Form.has(formAnd), len(f.Tag)+count(f.Prefix != nil, f.Larger != nil, f.Smaller != nil) > 1:
		x.Filter = &lifeFilterXML{And: f}
	default:
		x.Filter = f
	}
}

// readExpiration reads when present versions and lone delete markers go.
func (r *lifeRule) readExpiration(e *expirationXML) (err error) {
	r.Days, r.Markers = given(e.Days, &r.Form, formNoDays), given(e.Marker, &r.Form, formNoMarker)
	if e.Date != "" {
		if r.Date, err = lifeDate(e.Date); err != nil {
			return err
		}
	}
	switch n := count(r.Days != 0, e.Date != "", r.Markers); {
	case r.Days < 0, n == 0 && e.Days != nil:
		return refuse("InvalidArgument", "'Days' for Expiration action must be a positive integer")
	case n > 1:
		return refuse("MalformedXML", "Expiration has either Days, Date or ExpiredObjectDeleteMarker")
	case n == 0: // Terraform sends that for an empty block
		r.Form |= formExpiration
	}
	return e.Others.refuse("an Expiration")
}

// expiration undoes readExpiration; nil: the rule has none.
func (r *lifeRule) expiration() *expirationXML {
	if r.Days == 0 && r.Date.IsZero() && !r.Markers && !r.Form.has(formExpiration) {
		return nil
	}
	e := &expirationXML{Days: element(r.Days, r.Form, formNoDays), Marker: element(r.Markers, r.Form, formNoMarker)}
	if !r.Date.IsZero() {
		e.Date = stamp(r.Date)
	}
	return e
}

// unknownXML are the elements of a setting that Strake does not know, such as MinIO's own.
type unknownXML []struct {
	XMLName xml.Name
	Inner   string `xml:",innerxml"`
}

// refuse fails if one of them asks for something. To drop it would be a wrong success.
func (u unknownXML) refuse(in string) error {
	for _, e := range u {
		if text := strings.TrimSpace(e.Inner); text != "" && text != "false" {
			return refuse("NotImplemented", "Strake does not have %s in %s: leave it out", e.XMLName.Local, in)
		}
	}
	return nil
}
