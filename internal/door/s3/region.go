package s3

import (
	"cmp"
	"encoding/xml"
	"regexp"

	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// usEast1 is the region in which AWS lets an owner create an existing bucket again.
const usEast1 = "us-east-1"

var regionName = regexp.MustCompile(`^[A-Za-z0-9._:-]{0,63}$`)

// regionOf returns the region reported for a bucket. It is only a label: requests may be signed for any region.
func (o *Options) regionOf(s *bucketSettings) string { return cmp.Or(s.Region, o.Region) }

// createBucketXML is the body of CreateBucket.
type createBucketXML struct {
	LocationConstraint string
	Tags               []objectmeta.Tag `xml:"Tags>Tag"`
	// Location and Bucket ask for a directory bucket.
	Location, Bucket *struct{ XMLName xml.Name }
}

// readCreateBucketBody returns the settings that the body of a request gives a new bucket.
func readCreateBucketBody(q *request) (s bucketSettings, err error) {
	var c createBucketXML
	if q.r.ContentLength != 0 {
		if err := q.readXML(&c); err != nil {
			return s, err
		}
	}
	if ns := q.r.Header.Get("X-Amz-Bucket-Namespace"); c.Location != nil || c.Bucket != nil || ns != "" && ns != "global" {
		return s, apiErrorf("NotImplemented", "Strake has only general purpose buckets, in one namespace.")
	}
	if !regionName.MatchString(c.LocationConstraint) {
		return s, apiErrorf("InvalidLocationConstraint", "The specified location-constraint is not valid: give a name such as %s", q.opts.Region)
	}
	if c.LocationConstraint != q.opts.Region {
		s.Region = c.LocationConstraint
	}
	if s.Tags = c.Tags; len(s.Tags) == 0 {
		return s, nil
	}
	if err := checkTags(s.Tags, maxBucketTags); err != nil {
		return s, err
	}
	return s, q.authorize("s3:PutBucketTagging", "")
}
