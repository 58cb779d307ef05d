package config

import (
	"net"
	"net/mail"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Notify is [notify].
type Notify struct {
	Level  string        `toml:"level" doc:"Lowest level that is sent: info, warning or critical."`
	After  time.Duration `toml:"after" doc:"How long a problem must last before it is sent. Short interruptions are not sent."`
	Repeat time.Duration `toml:"repeat" doc:"Interval of reminders while a problem lasts. 0: no reminders."`
	Name   string        `toml:"name" doc:"Name of this server in messages. Empty: the machine's name."`

	Heartbeat         string        `toml:"heartbeat" secret:"true" doc:"URL that the server requests by GET while it works, for a service that raises an alarm when the requests stop, such as Healthchecks or Uptime Kuma. Empty: none."`
	HeartbeatInterval time.Duration `toml:"heartbeat_interval" doc:"Interval of those requests."`

	Email    NotifyEmail     `toml:"email" doc:"Notifications by e-mail. They are on when 'to' is set."`
	Webhooks []NotifyWebhook `toml:"webhook" doc:"Notifications through an HTTP service, such as ntfy, Gotify or Slack."`
}

// NotifyEmail is [notify.email].
type NotifyEmail struct {
	To           []string `toml:"to" doc:"Addresses, as in [\"ann@example.org\"]."`
	From         string   `toml:"from" doc:"Address of the sender."`
	Server       string   `toml:"server" doc:"smtps://HOST (TLS, port 465) or smtp://HOST (STARTTLS, port 587). A port may follow. Encryption is required unless the mail server is on this machine."`
	User         string   `toml:"user" doc:"SMTP user name. Empty: no authentication."`
	Password     string   `toml:"password" secret:"true" doc:"The password itself, as 'strake setup' stores it among the shared settings. In a file, use password_file."`
	PasswordFile string   `toml:"password_file" doc:"Absolute path of a file with the password. Strake reads it for each message."`
	CAFile       string   `toml:"ca_file" doc:"PEM certificates to trust besides the system's."`
	Level        string   `toml:"level" doc:"As notify.level, for e-mail alone. Empty: notify.level."`
}

// NotifyWebhook is one [[notify.webhook]].
type NotifyWebhook struct {
	Name      string `toml:"name" doc:"A unique name."`
	URL       string `toml:"url" secret:"true" doc:"Where messages are sent, by POST. To keep a secret in the URL out of the file, write ${NAME}."`
	Format    string `toml:"format" doc:"json (Gotify and programs of your own), ntfy, or slack (Mattermost and others understand it, too). See docs/guides/monitoring.md." default:"json"`
	TokenFile string `toml:"token_file" doc:"Absolute path of a file with a bearer token. Strake reads it for each message. It needs https, except on this machine."`
	CAFile    string `toml:"ca_file" doc:"PEM certificates to trust besides the system's."`
	Level     string `toml:"level" doc:"As notify.level, for this one alone. Empty: notify.level."`
}

func defaultNotify() Notify {
	return Notify{Level: "warning", After: time.Minute, Repeat: 24 * time.Hour, HeartbeatInterval: time.Minute}
}

func (n *Notify) validate() error {
	if err := oneOf("notify.level", n.Level, "info", "warning", "critical"); err != nil {
		return err
	}
	if n.After < 0 || n.After > 24*time.Hour {
		return refuse("notify.after", "is %v: want 0 to a day", n.After)
	}
	if n.Repeat != 0 && n.Repeat < time.Minute {
		return refuse("notify.repeat", "is %v: want 0 (only once) or at least a minute", n.Repeat)
	}
	if strings.ContainsAny(n.Name, "\r\n\x00") || len(n.Name) > 255 {
		return refuse("notify.name", "is %q: want one line of at most 255 bytes", n.Name)
	}
	if u, err := url.Parse(n.Heartbeat); n.Heartbeat != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		return refuse("notify.heartbeat", "is not a URL that begins with https:// or http://")
	}
	if n.HeartbeatInterval < 5*time.Second || n.HeartbeatInterval > 24*time.Hour {
		return refuse("notify.heartbeat_interval", "is %v: want 5s to a day", n.HeartbeatInterval)
	}
	if err := n.Email.validate(); err != nil {
		return err
	}
	seen := map[string]bool{}
	for i := range n.Webhooks {
		w := &n.Webhooks[i]
		key := "notify.webhook " + strconv.Itoa(i+1)
		if err := w.validate(key); err != nil {
			return err
		}
		if seen[w.Name] {
			return refuse(key+": name", "is %q, which another entry already has", w.Name)
		}
		seen[w.Name] = true
	}
	return nil
}

func (e *NotifyEmail) validate() error {
	if len(e.To) == 0 {
		if e.Server != "" {
			return refuse("notify.email.to", "is empty, but notify.email.server is set: want the addresses of the recipients")
		}
		return nil
	}
	for _, to := range e.To {
		if _, err := mail.ParseAddress(to); err != nil {
			return refuse("notify.email.to", "has %q: want an address such as ann@example.org", to)
		}
	}
	if _, err := mail.ParseAddress(e.From); err != nil {
		return refuse("notify.email.from", "is %q: want an address such as strake@example.org", e.From)
	}
	u, err := url.Parse(e.Server)
	switch {
	case err != nil || u.Hostname() == "" || u.Scheme != "smtp" && u.Scheme != "smtps" || strings.Trim(u.Path, "/") != "":
		return refuse("notify.email.server", "is %q: want smtps://HOST or smtp://HOST, and a port where it is not the usual one", e.Server)
	case u.User != nil:
		return refuse("notify.email.server", "has a name or password in it: use notify.email.user and notify.email.password_file")
	case e.Password != "" && (e.User == "" || e.PasswordFile != ""):
		return refuse("notify.email.password", "is set: want notify.email.user with it, and no notify.email.password_file")
	case e.Password == "" && (e.User == "") != (e.PasswordFile == ""):
		return refuse("notify.email.user", "is %q and notify.email.password_file is %q: want both or neither", e.User, e.PasswordFile)
	case e.PasswordFile != "" && !filepath.IsAbs(e.PasswordFile):
		return refuse("notify.email.password_file", "is %q: want an absolute path", e.PasswordFile)
	case e.CAFile != "" && !filepath.IsAbs(e.CAFile):
		return refuse("notify.email.ca_file", "is %q: want an absolute path", e.CAFile)
	case e.Level == "":
		return nil
	}
	return oneOf("notify.email.level", e.Level, "info", "warning", "critical")
}

func (w *NotifyWebhook) validate(key string) error {
	u, err := url.Parse(w.URL)
	switch {
	case w.Name == "e-mail":
		return refuse(key+": name", "is e-mail, which is reserved for [notify.email]: want another name")
	case w.Name == "" || len(w.Name) > 64 || strings.ContainsAny(w.Name, " \t\r\n\x00"):
		return refuse(key+": name", "is %q: want 1 to 64 bytes without spaces", w.Name)
	case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
		return refuse(key+": url", "is %q: want a URL that begins with https:// or http://", w.URL)
	case w.TokenFile != "" && !filepath.IsAbs(w.TokenFile):
		return refuse(key+": token_file", "is %q: want an absolute path", w.TokenFile)
	case w.TokenFile != "" && u.Scheme != "https" && !thisMachine(u.Hostname()):
		return refuse(key+": token_file", "is set, but url begins with http://: anybody on the way could read the token. Want https://")
	case w.CAFile != "" && !filepath.IsAbs(w.CAFile):
		return refuse(key+": ca_file", "is %q: want an absolute path", w.CAFile)
	}
	if err := oneOf(key+": format", w.Format, "json", "ntfy", "slack"); err != nil || w.Level == "" {
		return err
	}
	return oneOf(key+": level", w.Level, "info", "warning", "critical")
}

// thisMachine reports whether a host is the one that the server runs on.
func thisMachine(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
