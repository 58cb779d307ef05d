package units

import (
	"net/url"
	"strconv"
	"strings"
)

// Endpoint completes the address of a web service: HOST[:PORT][/PATH] becomes an https URL. Any other text only loses
// the space around it, and is left for the caller to check.
func Endpoint(text string) string { return withScheme("https", text) }

// MailServer is Endpoint for SMTP: smtp, which uses STARTTLS, for ports 25 and 587, and otherwise smtps.
func MailServer(text string) string {
	if u, err := url.Parse(withScheme("smtp", text)); err == nil && (u.Port() == "25" || u.Port() == "587") {
		return withScheme("smtp", text)
	}
	return withScheme("smtps", text)
}

func withScheme(scheme, text string) string {
	text = strings.TrimSpace(text)
	full := scheme + "://" + text
	if u, err := url.Parse(full); err != nil || u.Hostname() == "" || u.User != nil || strings.HasSuffix(u.Host, ":") { // "http:" is no host
		return text
	}
	return full
}

// BucketURL returns the URL of a bucket with its parameters in the form that every release reads: the endpoint with a
// scheme, sizes in bytes, and true or false. Everything else stays byte for byte, and so does a path.
func BucketURL(text string) string {
	base, query, ok := strings.Cut(text, "?")
	scheme, _, _ := strings.Cut(base, "://")
	if !ok || scheme == base || strings.Contains(scheme, "/") {
		return text
	}
	pairs := strings.Split(query, "&")
	for i, pair := range pairs {
		name, raw, _ := strings.Cut(pair, "=")
		value, _ := url.QueryUnescape(raw) // a malformed one is empty, and stays
		switch name {
		case "endpoint":
			if Endpoint(value) == "https://"+value && !strings.EqualFold(scheme, "gs") { // there it is an emulator, and means http
				pairs[i] = name + "=https://" + raw
			}
		case "part-size":
			if n, err := ParseSize(value); err == nil && strings.Trim(value, digits) != "" {
				pairs[i] = name + "=" + strconv.FormatInt(int64(n), 10)
			}
		case "path-style", "signed-payload":
			if b, err := ParseBool(value); err == nil {
				pairs[i] = name + "=" + strconv.FormatBool(b)
			}
		}
	}
	return base + "?" + strings.Join(pairs, "&")
}
