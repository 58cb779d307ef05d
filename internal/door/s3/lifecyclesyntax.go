package s3

import "cmp"

// ruleSyntax records which of several equivalent XML spellings a lifecycle rule used, so that GET returns what was PUT: Terraform
// compares the two. The bits are stored. If an earlier release drops them, the rule is returned in its shortest spelling.
type ruleSyntax uint16

const (
	syntaxBare            ruleSyntax = 1 << iota // Prefix is in the rule itself, which has no Filter
	syntaxAnd                                    // the conditions are in an And
	syntaxEmptyPrefix                            // an empty Prefix
	syntaxZeroMinSize                            // ObjectSizeGreaterThan 0
	syntaxEmptyExpiration                        // an empty Expiration
	syntaxZeroDays                               // Days 0 beside another kind of expiration
	syntaxNoMarker                               // ExpiredObjectDeleteMarker false
	syntaxZeroKeep                               // NewerNoncurrentVersions 0
	syntaxNoFilter                               // neither Filter nor Prefix, which MinIO allows
)

func (s ruleSyntax) has(bit ruleSyntax) bool { return s&bit != 0 }

// readOptional returns the value of an optional element. It sets bit in f if the element is present with the zero value.
func readOptional[T comparable](element *T, f *ruleSyntax, bit ruleSyntax) (v T) {
	if element == nil {
		return v
	}
	if *element == v {
		*f |= bit
	}
	return *element
}

// writeOptional is the inverse of readOptional.
func writeOptional[T comparable](v T, f, bit ruleSyntax) *T {
	var zero T
	if v == zero && !f.has(bit) {
		return nil
	}
	return &v
}

// readFilter collects a rule's conditions from every nesting level. Dropping one would make the rule delete more than
// intended.
func (r *lifecycleRule) readFilter(x *lifecycleRuleXML) error {
	if x.Filter == nil && x.Prefix == nil {
		r.Syntax |= syntaxNoFilter
	} else if x.Filter == nil {
		r.Syntax |= syntaxBare
	}
	if x.Filter != nil && x.Filter.And != nil {
		r.Syntax |= syntaxAnd
	}
	for f := (&lifecycleFilterXML{Prefix: x.Prefix, And: x.Filter}); f != nil; f = f.And {
		if err := r.addConditions(f); err != nil {
			return err
		}
	}
	return nil
}

func (r *lifecycleRule) addConditions(f *lifecycleFilterXML) error {
	prefix := readOptional(f.Prefix, &r.Syntax, syntaxEmptyPrefix)
	larger := readOptional(f.SizeGreaterThan, &r.Syntax, syntaxZeroMinSize)
	switch {
	case prefix != "" && r.Prefix != "" && prefix != r.Prefix, larger != 0 && r.SizeGreaterThan != 0,
		f.SizeLessThan != nil && r.SizeLessThan != 0:
		return apiErrorf("MalformedXML", "A lifecycle rule has one Prefix, and one size of each kind")
	case larger < 0, f.SizeLessThan != nil && *f.SizeLessThan < 1:
		return apiErrorf("InvalidArgument", "ObjectSizeGreaterThan must be at least 0, and ObjectSizeLessThan at least 1")
	case f.SizeLessThan != nil:
		r.SizeLessThan = *f.SizeLessThan
	}
	r.Prefix = cmp.Or(r.Prefix, prefix)
	r.SizeGreaterThan = cmp.Or(r.SizeGreaterThan, larger)
	r.Tags = append(r.Tags, f.Tag...)
	return nil
}

// writeFilter is the inverse of readFilter.
func (r *lifecycleRule) writeFilter(x *lifecycleRuleXML) {
	f := &lifecycleFilterXML{
		Prefix: writeOptional(r.Prefix, r.Syntax, syntaxEmptyPrefix), Tag: r.Tags,
		SizeGreaterThan: writeOptional(r.SizeGreaterThan, r.Syntax, syntaxZeroMinSize), SizeLessThan: writeOptional(r.SizeLessThan, 0, 0),
	}
	switch {
	case r.Syntax.has(syntaxNoFilter):
	case r.Syntax.has(syntaxBare):
		x.Prefix = f.Prefix
	case r.Syntax.has(syntaxAnd), len(f.Tag)+countTrue(f.Prefix != nil, f.SizeGreaterThan != nil, f.SizeLessThan != nil) > 1:
		x.Filter = &lifecycleFilterXML{And: f}
	default:
		x.Filter = f
	}
}

// readExpiration parses when current versions and lone delete markers expire. e may be nil.
func (r *lifecycleRule) readExpiration(e *expirationXML) (err error) {
	if e == nil {
		return nil
	}
	r.ExpireDays = readOptional(e.Days, &r.Syntax, syntaxZeroDays)
	r.ExpireDeleteMarkers = readOptional(e.Marker, &r.Syntax, syntaxNoMarker)
	if e.Date != "" {
		if r.ExpireDate, err = parseLifecycleDate(e.Date); err != nil {
			return err
		}
	}
	switch n := countTrue(r.ExpireDays != 0, e.Date != "", r.ExpireDeleteMarkers); {
	case r.ExpireDays < 0, n == 0 && e.Days != nil:
		return apiErrorf("InvalidArgument", "'Days' for Expiration action must be a positive integer")
	case n > 1:
		return apiErrorf("MalformedXML", "Expiration has either Days, Date or ExpiredObjectDeleteMarker")
	case e.All && r.ExpireDays == 0:
		return apiErrorf("InvalidArgument", "ExpiredObjectAllVersions needs 'Days' in its Expiration")
	case e.All:
		r.ExpireDays, r.ExpireAllDays = 0, r.ExpireDays
	case n == 0: // Terraform sends that for an empty block
		r.Syntax |= syntaxEmptyExpiration
	}
	return nil
}

// readDelMarker parses when deleted keys lose all their versions. d may be nil or empty.
func (r *lifecycleRule) readDelMarker(d *delMarkerXML) error {
	switch {
	case d == nil:
		return nil
	case d.Days == nil:
	case *d.Days < 1:
		return apiErrorf("InvalidArgument", "'Days' for DelMarkerExpiration must be a positive integer")
	case len(r.Tags) > 0 || r.SizeGreaterThan > 0 || r.SizeLessThan > 0:
		return apiErrorf("InvalidArgument", "A rule with DelMarkerExpiration cannot filter by tags or size, because delete markers have neither")
	default:
		r.DeletedAfterDays = *d.Days
	}
	return nil
}

// readNoncurrent parses when noncurrent versions expire. n may be nil.
func (r *lifecycleRule) readNoncurrent(n *noncurrentXML) error {
	if n == nil {
		return nil
	}
	keep := readOptional(n.KeepNewest, &r.Syntax, syntaxZeroKeep)
	r.NoncurrentDays, r.NoncurrentKeep = n.Days, max(keep, n.Max)
	if min(n.Days, keep, n.Max) < 0 || n.Days == 0 && r.NoncurrentKeep == 0 {
		return apiErrorf("MalformedXML",
			"NoncurrentVersionExpiration needs NoncurrentDays, NewerNoncurrentVersions or both, as positive integers")
	}
	return nil
}

// writeExpiration is the inverse of readExpiration. It returns nil if the rule has no expiration.
func (r *lifecycleRule) writeExpiration() *expirationXML {
	if r.currentDays() == 0 && r.ExpireDate.IsZero() && !r.ExpireDeleteMarkers && !r.Syntax.has(syntaxEmptyExpiration) {
		return nil
	}
	e := &expirationXML{
		Days: writeOptional(r.currentDays(), r.Syntax, syntaxZeroDays), All: r.ExpireAllDays != 0,
		Marker: writeOptional(r.ExpireDeleteMarkers, r.Syntax, syntaxNoMarker),
	}
	if !r.ExpireDate.IsZero() {
		e.Date = xmlTime(r.ExpireDate)
	}
	return e
}
