package s3

import (
	"cmp"
	"encoding/xml"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// corsRule lets scripts of other sites use a bucket (Fetch standard, "CORS protocol").
type corsRule struct {
	ID      string   `json:"id,omitempty" xml:"ID,omitempty"`
	Origins []string `json:"origins" xml:"AllowedOrigin"`
	Methods []string `json:"methods" xml:"AllowedMethod"`
	Headers []string `json:"headers,omitempty" xml:"AllowedHeader"`
	Expose  []string `json:"expose,omitempty" xml:"ExposeHeader"`
	MaxAge  *int     `json:"max_age,omitempty" xml:"MaxAgeSeconds,omitempty"`
}

type corsXML struct {
	XMLName xml.Name   `xml:"CORSConfiguration"`
	NS      string     `xml:"xmlns,attr,omitempty"`
	Rules   []corsRule `xml:"CORSRule"`
}

func (q *request) getCORS() error {
	if len(q.bucket.settings.CORS) == 0 {
		return apiErrorf("NoSuchCORSConfiguration", "The CORS configuration does not exist")
	}
	return q.replyXML(http.StatusOK, corsXML{NS: namespace, Rules: q.bucket.settings.CORS})
}

func (q *request) putCORS() error {
	var in corsXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if len(in.Rules) == 0 || len(in.Rules) > 100 {
		return apiErrorf("MalformedXML", "Give 1 to 100 CORS rules")
	}
	for _, r := range in.Rules {
		if len(r.Origins) == 0 || len(r.Methods) == 0 {
			return apiErrorf("MalformedXML", "A CORS rule needs AllowedOrigin and AllowedMethod")
		}
		for _, m := range r.Methods {
			if !slices.Contains([]string{"GET", "PUT", "POST", "DELETE", "HEAD"}, m) {
				return apiErrorf("InvalidRequest", "Found unsupported HTTP method in CORS config. Unsupported method is %s", m)
			}
		}
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) { s.CORS = in.Rules })
}

func (q *request) deleteCORS() error {
	return q.updateSettingsAndReply(http.StatusNoContent, func(s *bucketSettings) { s.CORS = nil })
}

// matchWildcard matches text against a pattern with at most one *.
func matchWildcard(pattern, text string) bool {
	before, after, star := strings.Cut(pattern, "*")
	if !star {
		return strings.EqualFold(pattern, text)
	}
	return len(text) >= len(before)+len(after) && strings.HasPrefix(text, before) && strings.HasSuffix(text, after)
}

// corsOf returns the rules of a bucket, or else the server's. b may be nil.
func (o *Options) corsOf(b *bucket) []corsRule {
	if b != nil && len(b.settings.CORS) > 0 {
		return b.settings.CORS
	}
	if o.CORSOrigins == nil || len(o.CORSOrigins()) == 0 {
		return nil
	}
	return []corsRule{{
		Origins: o.CORSOrigins(), Methods: []string{"GET", "PUT", "POST", "DELETE", "HEAD"}, Headers: []string{"*"},
		Expose: []string{ // browsers ignore * in requests with credentials
			"ETag", "Accept-Ranges", "Content-Disposition", "Content-Encoding", "Content-Range", "Date", "Location",
			"X-Amz-Bucket-Region", "X-Amz-Delete-Marker", "X-Amz-Request-Id", "X-Amz-Version-Id", "*",
		},
	}}
}

// matchCORSRule returns the first rule that allows the origin, method and headers, or nil.
func matchCORSRule(rules []corsRule, origin, method string, headers []string) *corsRule {
	for i := range rules {
		r := &rules[i]
		if !slices.ContainsFunc(r.Origins, func(p string) bool { return matchWildcard(p, origin) }) || !slices.Contains(r.Methods, method) {
			continue
		}
		if !slices.ContainsFunc(headers, func(h string) bool {
			return !slices.ContainsFunc(r.Headers, func(p string) bool { return matchWildcard(strings.ToLower(p), strings.ToLower(h)) })
		}) {
			return r
		}
	}
	return nil
}

func (r *corsRule) setHeaders(h http.Header, origin string) {
	h.Set("Vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method")
	if slices.Contains(r.Origins, "*") {
		origin = "*"
	} else {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Allow-Methods", strings.Join(r.Methods, ", "))
	if len(r.Expose) > 0 {
		h.Set("Access-Control-Expose-Headers", strings.Join(r.Expose, ", "))
	}
	if r.MaxAge != nil && *r.MaxAge >= 0 {
		h.Set("Access-Control-Max-Age", strconv.Itoa(*r.MaxAge))
	}
}

// setCORSHeaders applies the server's CORS rules or, once q.bucket is set, the bucket's. As at AWS, preflight headers on an
// ordinary request take precedence over its own method.
func (q *request) setCORSHeaders() {
	rules := q.opts.corsOf(q.bucket)
	if len(rules) == 0 {
		return
	}
	h := q.w.Header()
	h.Set("Vary", "Origin") // or a cache could serve scripts a response without CORS headers
	origin := q.r.Header.Get("Origin")
	if origin == "" {
		return
	}
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, "Access-Control-") })
	method := cmp.Or(q.r.Header.Get("Access-Control-Request-Method"), q.r.Method)
	if r := matchCORSRule(rules, origin, method, q.requestedHeaders()); r != nil {
		r.setHeaders(h, origin)
	}
}

// requestedHeaders parses Access-Control-Request-Headers.
func (q *request) requestedHeaders() (headers []string) {
	for h := range strings.SplitSeq(q.r.Header.Get("Access-Control-Request-Headers"), ",") {
		if h = strings.TrimSpace(h); h != "" {
			headers = append(headers, h)
		}
	}
	return headers
}

func (q *request) servePreflight() error {
	origin, method := q.r.Header.Get("Origin"), q.r.Header.Get("Access-Control-Request-Method")
	if origin == "" || method == "" {
		return apiErrorf("BadRequest", "Insufficient information. Origin request header needed.")
	}
	var b *bucket
	var err error
	if q.bucketName != "" {
		b, err = q.openBucket(q.ctx, q.bucketName)
	}
	rules := q.opts.corsOf(b)
	if err != nil && (rules == nil || toAPIError(err).Code != "NoSuchBucket") { // a script may be about to create it
		return err
	}
	headers := q.requestedHeaders()
	r := matchCORSRule(rules, origin, method, headers)
	if r == nil {
		return apiErrorf("AccessForbidden", "CORSResponse: This CORS request is not allowed.")
	}
	r.setHeaders(q.w.Header(), origin)
	if len(headers) > 0 {
		q.w.Header().Set("Access-Control-Allow-Headers", strings.ToLower(strings.Join(headers, ", "))) // as at AWS
	}
	return q.replyEmpty(http.StatusOK)
}
