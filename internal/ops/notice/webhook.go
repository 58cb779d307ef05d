package notice

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
	"unicode/utf16"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/textfile"
)

// The formats of webhooks.
const (
	JSON  = "json"  // a Message
	Ntfy  = "ntfy"  // text, with headers of ntfy
	Slack = "slack" // {"text": …}
)

// Webhook sends messages by POST.
type Webhook struct {
	URL       string // may hold a secret: no error names it
	Format    string
	TokenFile string // of a bearer token; "": none
	client    *http.Client
}

// NewWebhook returns a sender that trusts the system's certificates and those in the optional PEM file caFile.
// It fails with fsapi.Invalid if that file cannot be read.
func NewWebhook(address, format, tokenFile, caFile string) (*Webhook, error) {
	trust, err := newTLSConfig(caFile)
	if err != nil {
		return nil, err
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.TLSClientConfig = trust
	t.DisableKeepAlives = true // messages are rare
	return &Webhook{URL: address, Format: format, TokenFile: tokenFile, client: &http.Client{
		Transport: t,
		// A POST that is redirected may become a GET, and the message be lost.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// newTLSConfig trusts the system's certificates and, unless caFile is "", those in that file.
func newTLSConfig(caFile string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile == "" {
		return c, nil
	}
	pem, err := textfile.Read(caFile)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "ca_file: %w", err)
	}
	if c.RootCAs, err = x509.SystemCertPool(); err != nil {
		c.RootCAs = x509.NewCertPool()
	}
	if !c.RootCAs.AppendCertsFromPEM(textfile.Decode(pem)) {
		return nil, fsapi.Errorf(fsapi.Invalid, "ca_file: %s holds no certificate: want PEM", caFile)
	}
	return c, nil
}

// readSecret reads a password or token. It is called for each message, so that a new secret needs no restart.
func readSecret(path string) (string, error) {
	b, err := textfile.Read(path)
	if err != nil {
		return "", fsapi.Wrap(fsapi.Invalid, err, "read a secret")
	}
	return textfile.Value(b), nil
}

// Send implements Sender.
func (w *Webhook) Send(ctx context.Context, m *Message) error {
	body, header, err := w.body(m)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.URL, bytes.NewReader(body))
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "the url is not understood")
	}
	req.Header = header
	req.Header.Set("User-Agent", "strake")
	if w.TokenFile != "" {
		token, err := readSecret(w.TokenFile)
		if err != nil {
			return err
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := w.client.Do(req)
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // without the URL
	}
	if err != nil {
		return fsapi.Errorf(fsapi.IO, "%s: %w", req.URL.Host, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil
	}
	detail, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
	reply := &replyError{
		error:      fsapi.Errorf(fsapi.IO, "%s answers %s%s", req.URL.Host, resp.Status, responseDetail(resp, string(detail))),
		retryAfter: retryAfter(resp.Header),
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusNotFound, http.StatusGone, http.StatusRequestTimeout, http.StatusTooManyRequests:
	// These do not depend on the content. 403 may, because a web application firewall uses it.
	case http.StatusInternalServerError:
		reply.ambiguous = true
	default:
		reply.refused = resp.StatusCode/100 == 4
	}
	return reply
}

// retryAfter returns the pause that a response asks for (RFC 9110, 10.2.3), but at most an hour. It also accepts
// fractions of a second.
func retryAfter(h http.Header) time.Duration {
	value := h.Get("Retry-After")
	wait, _ := time.ParseDuration(value + "s") // 0 unless it is a number
	if at, err := http.ParseTime(value); err == nil {
		if now, err := http.ParseTime(h.Get("Date")); err == nil {
			wait = at.Sub(now)
		}
	}
	return min(wait, time.Hour)
}

// responseDetail returns the explanation in an error response, as a suffix for an error message.
func responseDetail(resp *http.Response, body string) string {
	if to := resp.Header.Get("Location"); resp.StatusCode/100 == 3 && to != "" {
		return ": the url has moved, correct it in the configuration"
	}
	if body = strings.Join(strings.Fields(strings.ToValidUTF8(body, "")), " "); body != "" {
		return ": " + body
	}
	return ""
}

// body encodes m in the webhook's format, and returns the matching headers.
func (w *Webhook) body(m *Message) ([]byte, http.Header, error) {
	h := http.Header{}
	switch w.Format {
	case Ntfy:
		h.Set("Content-Type", "text/plain; charset=utf-8")
		h.Set("Title", mime.BEncoding.Encode("utf-8", m.Title))
		h.Set("Priority", map[problem.Level]string{problem.Info: "2", problem.Warning: "4", problem.Critical: "5"}[m.Level])
		h.Set("Tags", map[problem.Level]string{
			problem.Info: "information_source", problem.Warning: "warning", problem.Critical: "rotating_light",
		}[m.Level])
		return []byte(m.Message), h, nil
	case Slack:
		h.Set("Content-Type", "application/json")
		b, err := json.Marshal(map[string]string{"text": slackText(m)})
		return b, h, err
	}
	h.Set("Content-Type", "application/json")
	b, err := json.Marshal(m)
	return b, h, err
}

const (
	// maxNtfy is the longest body that ntfy shows as text, in bytes. A longer one becomes an attachment, which not
	// every server accepts.
	maxNtfy = 4095
	// maxSlack is Discord's limit in characters, the lowest among the services that accept Slack's format. It is
	// applied to UTF-16 code units, which is safe however a service counts an emoji.
	maxSlack = 2000
)

// Fits implements Sender.
func (w *Webhook) Fits(m *Message) bool {
	switch w.Format {
	case Ntfy:
		return len(m.Message) <= maxNtfy
	case Slack:
		return len(utf16.Encode([]rune(slackText(m)))) <= maxSlack
	}
	return true
}

var (
	slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	// groupMention matches the plain words that notify a whole channel in Discord, Mattermost or Rocket.Chat.
	groupMention = regexp.MustCompile(`(?i)@(everyone|here|channel|all)\b`)
)

// slackText returns the text of m, escaped so that a file name cannot become link markup or notify a channel.
func slackText(m *Message) string {
	const zeroWidthSpace = "\u200b"
	return groupMention.ReplaceAllString(slackEscaper.Replace(m.Title+"\n"+m.Message), "@"+zeroWidthSpace+"$1")
}
