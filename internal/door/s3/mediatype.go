package s3

import "github.com/strakefs/strake/internal/door/httpdoor"

// mediaType returns the object's Content-Type, or "". An object uploaded through S3 without a type has none, as at AWS.
// Other doors cannot set a type, so their files get one from the file extension.
func (o *object) mediaType() string {
	if o.rec.Type != "" || o.rec.describes(&o.attr) && o.rec.ETag != "" {
		return o.rec.Type
	}
	return httpdoor.MediaType(o.key)
}
