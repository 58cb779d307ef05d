package s3

import (
	"cmp"
	"encoding/xml"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// taggingXML is a document of tags.
type taggingXML struct {
	XMLName xml.Name `xml:"Tagging"`
	NS      string   `xml:"xmlns,attr,omitempty"`
	TagSet  struct {
		Tag []objectmeta.Tag
	}
}

// Limits on tags, as at AWS.
const (
	maxTags       = 10 // of an object
	maxBucketTags = 50
	maxTagKey     = 128 // characters
	maxTagValue   = 256
)

func checkTags(list []objectmeta.Tag, limit int) error {
	if len(list) > limit {
		return apiErrorf("InvalidTag", "Object tags cannot be greater than %d", limit)
	}
	seen := map[string]bool{}
	for _, t := range list {
		switch {
		case t.Key == "" || utf8.RuneCountInString(t.Key) > maxTagKey:
			return apiErrorf("InvalidTag", "The TagKey you have provided is invalid: %q", t.Key)
		case utf8.RuneCountInString(t.Value) > maxTagValue:
			return apiErrorf("InvalidTag", "The TagValue you have provided is invalid: it has more than %d characters", maxTagValue)
		case seen[t.Key]:
			return apiErrorf("InvalidTag", "Cannot provide multiple Tags with the same key: %q", t.Key)
		}
		seen[t.Key] = true
	}
	return nil
}

// tagsOfHeader reads the header x-amz-tagging. Imported tags need not be within the limits, which some sources lack.
func tagsOfHeader(text string, imported bool) ([]objectmeta.Tag, error) {
	var list []objectmeta.Tag
	for pair := range strings.SplitSeq(text, "&") {
		if pair == "" {
			continue
		}
		key, value, _ := strings.Cut(pair, "=")
		k, err := url.QueryUnescape(key)
		v, err2 := url.QueryUnescape(value)
		if err != nil || err2 != nil {
			return nil, apiErrorf("InvalidArgument",
				"The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag name duplicates.")
		}
		list = append(list, objectmeta.Tag{Key: k, Value: v})
	}
	slices.SortFunc(list, func(a, b objectmeta.Tag) int { return strings.Compare(a.Key, b.Key) })
	if imported {
		return list, nil
	}
	return list, checkTags(list, maxTags)
}

// existingTags returns the policy condition keys for the tags of a stored object.
func existingTags(list []objectmeta.Tag) map[string][]string {
	return tagContext("s3:existingobjecttag/", list)
}

// requestTags returns the policy condition keys for the tags in a request.
func requestTags(list []objectmeta.Tag) map[string][]string {
	c := tagContext("s3:requestobjecttag/", list)
	for _, t := range list {
		c["s3:requestobjecttagkeys"] = append(c["s3:requestobjecttagkeys"], t.Key)
	}
	return c
}

func tagContext(prefix string, list []objectmeta.Tag) map[string][]string {
	c := map[string][]string{}
	for _, t := range list {
		c[prefix+strings.ToLower(t.Key)] = []string{t.Value}
	}
	return c
}

func (q *request) replyTags(list []objectmeta.Tag) error {
	out := taggingXML{NS: namespace}
	out.TagSet.Tag = list
	return q.replyXML(http.StatusOK, out)
}

func (q *request) readTags(limit int) ([]objectmeta.Tag, error) {
	var in taggingXML
	if err := q.readXML(&in); err != nil {
		return nil, err
	}
	return in.TagSet.Tag, checkTags(in.TagSet.Tag, limit)
}

func (q *request) getTags() error {
	o, err := q.findAuthorized("s3:GetObjectTagging", nil)
	if err != nil {
		return err
	}
	q.showVersion(o)
	return q.replyTags(o.Record.Tags)
}

func (q *request) putTags() error {
	const action = "s3:PutObjectTagging"
	if !q.bucket.authorizer.Reachable(q.user) { // no policy can allow it, so decide before reading the body
		if _, err := q.findAuthorized(action, nil); err != nil {
			return err
		}
	}
	return q.changeTags(action, http.StatusOK)
}

func (q *request) deleteTags() error {
	return q.changeTags("s3:DeleteObjectTagging", http.StatusNoContent)
}

func (q *request) changeTags(action string, status int) error {
	var list []objectmeta.Tag
	var bodyErr error
	if status == http.StatusOK {
		list, bodyErr = q.readTags(maxTags)
	}
	o, err := q.findAuthorized(action, list)
	if err := cmp.Or(err, bodyErr); err != nil {
		return err
	}
	if err := q.updateRecord(o, action, list, func(r *objectmeta.Record) { r.Tags = list }); err != nil {
		return err
	}
	q.showVersion(o)
	return q.replyEmpty(status)
}

func (q *request) getBucketTags() error {
	if len(q.bucket.settings.Tags) == 0 {
		return apiErrorf("NoSuchTagSet", "The TagSet does not exist")
	}
	return q.replyTags(q.bucket.settings.Tags)
}

func (q *request) putBucketTags() error {
	list, err := q.readTags(maxBucketTags)
	if err != nil {
		return err
	}
	return q.updateSettingsAndReply(http.StatusNoContent, func(s *bucketSettings) { s.Tags = list })
}

func (q *request) deleteBucketTags() error {
	return q.updateSettingsAndReply(http.StatusNoContent, func(s *bucketSettings) { s.Tags = nil })
}
