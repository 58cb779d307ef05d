package s3

import (
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
)

// mediaType returns the object's Content-Type, or "". An object uploaded through S3 without a type has none, as at AWS.
// Other doors cannot set a type, so their files get one from the file extension.
func mediaType(o *keyspace.Object) string {
	if o.Record.Type != "" || o.Record.Describes(&o.Attr) && o.Record.ETag != "" {
		return o.Record.Type
	}
	return httpdoor.MediaType(o.Key)
}
