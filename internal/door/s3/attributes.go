package s3

import (
	"cmp"
	"encoding/xml"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// getAttributes implements GetObjectAttributes.
func (q *request) getAttributes() error {
	var o *objectReader
	err := readObject(q, "s3:GetObjectAttributes", func(found *objectReader) error {
		o = found
		return o.applyRequestKey(q)
	})
	if err != nil {
		return err
	}
	requested := map[string]bool{}
	for name := range strings.SplitSeq(strings.Join(q.r.Header.Values("X-Amz-Object-Attributes"), ","), ",") {
		switch name = strings.TrimSpace(name); name {
		case "ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize":
			requested[name] = true
		default:
			return apiErrorf("InvalidArgument", "Invalid attribute name specified: %q", name)
		}
	}
	type checksum struct {
		Sum  *objectmeta.Checksum
		Kind string `xml:"ChecksumType"`
	}
	var out struct {
		XMLName      xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ GetObjectAttributesResponse"`
		ETag         string   `xml:",omitempty"`
		Checksum     *checksum
		ObjectParts  *partsXML
		StorageClass string `xml:",omitempty"`
		ObjectSize   *int64
	}
	if requested["ETag"] {
		out.ETag = o.ETag()
	}
	recordIsCurrent := o.Record.Describes(&o.Attr)
	if s := o.Record.Sum; requested["Checksum"] && s != nil && recordIsCurrent {
		out.Checksum = &checksum{s, s.Type(len(o.Record.Parts) > 0)}
	}
	if requested["ObjectParts"] && len(o.Record.Parts) > 0 && recordIsCurrent {
		if out.ObjectParts, err = q.pageOfParts(o); err != nil {
			return err
		}
	}
	if requested["StorageClass"] {
		out.StorageClass = o.Record.StorageClass()
	}
	if requested["ObjectSize"] {
		out.ObjectSize = new(o.Size())
	}
	q.w.Header().Set("Last-Modified", httpTime(o.Attr.Mtime))
	q.showVersion(o.Object)
	return q.replyXML(http.StatusOK, out)
}

// partsXML is a page of the parts of an object.
type partsXML struct {
	PartsCount           int
	PartNumberMarker     int
	NextPartNumberMarker int `xml:",omitempty"`
	MaxParts             int
	IsTruncated          bool
	Part                 []partXML
}

type partXML struct {
	PartNumber int
	Size       int64
	Sum        *objectmeta.Checksum
}

func (q *request) pageOfParts(o *objectReader) (*partsXML, error) {
	parts := o.Record.ExpandParts()
	after, errAfter := parseCount(q.r.Header.Get, "X-Amz-Part-Number-Marker", 0)
	limit, errLimit := parseCount(q.r.Header.Get, "X-Amz-Max-Parts", maxKeys)
	if err := cmp.Or(errAfter, errLimit); err != nil {
		return nil, err
	}
	out := &partsXML{PartsCount: len(parts), PartNumberMarker: after, MaxParts: limit}
	for _, p := range parts {
		if p.Number <= out.PartNumberMarker {
			continue
		}
		if len(out.Part) == out.MaxParts {
			out.IsTruncated = true
			break
		}
		out.Part = append(out.Part, partXML{PartNumber: p.Number, Size: p.Size, Sum: p.Sum})
		out.NextPartNumberMarker = p.Number
	}
	return out, nil
}
