package s3

import "github.com/strakefs/strake/internal/door/httpdoor"

// mediaType is the Content-Type of an object; "": it has none. One that S3 stored without a type stays
// so, as at AWS. Other doors cannot give a type, so what they wrote has that of its name.
func (o *object) mediaType() string {
	if o.rec.Type != "" || o.rec.speaksOf(&o.attr) && o.rec.ETag != "" {
		return o.rec.Type
	}
	return httpdoor.MediaType(o.key)
}
