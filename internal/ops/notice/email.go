package notice

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// EmailOptions configure an Email.
type EmailOptions struct {
	To           []string // addresses, with names or without
	From         string
	Server       string // smtps://HOST:PORT or smtp://HOST:PORT
	User         string // "": no authentication
	Password     string // "": it is in PasswordFile
	PasswordFile string
	CAFile       string // PEM certificates to trust besides the system's; "": none
}

// Email sends messages by SMTP: over TLS, except to a server on this machine.
type Email struct {
	o           EmailOptions
	host, port  string
	implicitTLS bool        // TLS from the first byte, else STARTTLS
	tlsConfig   *tls.Config // nil: no TLS
}

// NewEmail returns a sender for options that the caller has validated. It fails with fsapi.Invalid if CAFile
// cannot be read.
func NewEmail(o EmailOptions) (*Email, error) {
	u, err := url.Parse(o.Server)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "server: %w", err)
	}
	e := &Email{o: o, host: u.Hostname(), port: u.Port(), implicitTLS: u.Scheme == "smtps"}
	if e.port == "" {
		e.port = map[bool]string{true: "465", false: "587"}[e.implicitTLS]
	}
	ip := net.ParseIP(e.host)
	here := e.host == "localhost" || ip != nil && ip.IsLoopback()
	if e.implicitTLS || !here || o.CAFile != "" {
		if e.tlsConfig, err = newTLSConfig(o.CAFile); err != nil {
			return nil, err
		}
		e.tlsConfig.ServerName = e.host
	}
	return e, nil
}

// Send implements Sender.
func (e *Email) Send(ctx context.Context, m *Message) error {
	err := e.send(ctx, m)
	if part := new(PartialError); errors.As(err, &part) {
		return part
	}
	if err != nil {
		return fsapi.Errorf(fsapi.IO, "mail server %s: %w", net.JoinHostPort(e.host, e.port), err)
	}
	return nil
}

// Fits implements Sender. The longest message is far below the size limits of mail servers.
func (*Email) Fits(*Message) bool { return true }

// replyClass returns the first digit of the SMTP reply in err: 4 for a temporary failure, 5 for a permanent one, and 0
// if err is not a reply.
func replyClass(err error) int {
	if reply, ok := errors.AsType[*textproto.Error](err); ok {
		return reply.Code / 100
	}
	return 0
}

func (e *Email) send(ctx context.Context, m *Message) (err error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(e.host, e.port))
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	secure := conn
	if e.implicitTLS {
		secure = tls.Client(conn, e.tlsConfig)
	}
	c, err := smtp.NewClient(secure, e.host)
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	defer func() { _ = c.Close() }() // fails harmlessly after Quit
	if err := e.handshake(c, conn.LocalAddr()); err != nil {
		return err
	}
	from, err := mail.ParseAddress(e.o.From)
	if err != nil {
		return err
	}
	if err := c.Mail(from.Address); err != nil {
		return err
	}
	var refused []error // the others get it all the same (RFC 5321, 3.3)
	var deferred []string
	for _, to := range e.o.To {
		a, err := mail.ParseAddress(to)
		if err == nil {
			err = c.Rcpt(a.Address)
		}
		if err != nil {
			refused = append(refused, fmt.Errorf("%s: %w", to, err))
		}
		if replyClass(err) == 4 { // greylisting, for example
			deferred = append(deferred, to)
		}
	}
	if len(refused) == len(e.o.To) {
		return errors.Join(refused...)
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err := w.Write(e.text(m, from)); err != nil {
		return err
	}
	if err := w.Close(); err != nil { // content filters and size limits reply here
		return &replyError{error: err, refused: replyClass(err) == 5, ambiguous: replyClass(err) == 4}
	}
	_ = c.Quit() // the message has been accepted
	if len(refused) == 0 {
		return nil
	}
	partial := &PartialError{Refused: errors.Join(refused...)}
	if len(deferred) > 0 {
		rest := *e
		rest.o.To = deferred
		partial.retry = &rest
	}
	return partial
}

// handshake sends EHLO, starts TLS if it is required, and authenticates.
func (e *Email) handshake(c *smtp.Client, from net.Addr) error {
	if err := c.Hello(helloName(from)); err != nil {
		return err
	}
	if e.tlsConfig != nil && !e.implicitTLS {
		if ok, _ := c.Extension("STARTTLS"); !ok {
			return fsapi.Errorf(fsapi.NotSupported, "it offers no STARTTLS, and mail is not sent without encryption: use smtps:// or another server")
		}
		if err := c.StartTLS(e.tlsConfig); err != nil {
			return err
		}
	}
	if e.o.User == "" {
		return nil
	}
	password := e.o.Password
	if password == "" {
		var err error
		if password, err = readSecret(e.o.PasswordFile); err != nil {
			return err
		}
	}
	ok, how := c.Extension("AUTH")
	if !ok {
		return fsapi.Errorf(fsapi.NotSupported, "it does not support authentication: leave user and password_file empty")
	}
	if !strings.Contains(" "+how+" ", " PLAIN ") && strings.Contains(" "+how+" ", " LOGIN ") {
		return c.Auth(&loginAuth{e.o.User, password})
	}
	return c.Auth(smtp.PlainAuth("", e.o.User, password, e.host))
}

// helloName returns the argument of EHLO: a fully qualified host name, or else an address literal (RFC 5321,
// 4.1.1.1).
func helloName(from net.Addr) string {
	if name, err := os.Hostname(); err == nil && strings.Contains(name, ".") && !strings.ContainsAny(name, " \r\n") {
		return name
	}
	a, ok := from.(*net.TCPAddr)
	switch {
	case !ok:
		return "localhost"
	case a.IP.To4() == nil:
		return "[IPv6:" + a.IP.String() + "]"
	}
	return "[" + a.IP.String() + "]"
}

// loginAuth implements AUTH LOGIN, for servers that do not offer PLAIN. They prompt for the user name and then
// for the password.
type loginAuth struct{ user, password string }

// Start implements smtp.Auth.
func (*loginAuth) Start(s *smtp.ServerInfo) (string, []byte, error) {
	if ip := net.ParseIP(s.Name); !s.TLS && s.Name != "localhost" && (ip == nil || !ip.IsLoopback()) {
		return "", nil, fsapi.Errorf(fsapi.NotPermitted, "a password is not sent without encryption")
	}
	return "LOGIN", nil, nil
}

// Next implements smtp.Auth.
func (l *loginAuth) Next(asked []byte, more bool) ([]byte, error) {
	switch {
	case !more:
		return nil, nil
	case strings.HasPrefix(strings.ToLower(string(asked)), "user"):
		return []byte(l.user), nil
	}
	return []byte(l.password), nil
}

// text formats m as an RFC 5322 message.
func (e *Email) text(m *Message, from *mail.Address) []byte {
	var to []string
	for _, one := range e.o.To {
		if a, err := mail.ParseAddress(one); err == nil {
			to = append(to, a.String())
		}
	}
	_, domain, _ := strings.Cut(from.Address, "@")
	var b bytes.Buffer
	for _, h := range [][2]string{
		{"From", from.String()}, {"To", strings.Join(to, ",\r\n ")},
		{"Subject", strings.ReplaceAll(mime.QEncoding.Encode("utf-8", m.Title), "?= =?", "?=\r\n =?")},
		{"Date", m.time.Format(time.RFC1123Z)}, {"Message-ID", "<" + strings.ToLower(rand.Text()) + "@" + domain + ">"},
		{"MIME-Version", "1.0"}, {"Content-Type", "text/plain; charset=utf-8"}, {"Content-Transfer-Encoding", "quoted-printable"},
		{"Auto-Submitted", "auto-generated"}, // suppresses out-of-office replies (RFC 3834)
	} {
		fmt.Fprintf(&b, "%s: %s\r\n", h[0], h[1])
	}
	b.WriteString("\r\n")
	w := quotedprintable.NewWriter(&b)
	_, _ = w.Write([]byte(strings.ReplaceAll(m.Message, "\n", "\r\n") + "\r\n\r\n-- \r\nStrake on " + m.Server + "\r\n")) // to memory
	_ = w.Close()
	return b.Bytes()
}
