package health

import (
	"cmp"
	"context"
	"maps"
	"net/mail"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/ops/notice"
)

// addReceiver stores an alert receiver in the shared settings, so that every node that may lead has it. It
// sends a test message first: a broken receiver must neither end the reminder to set up alerts nor replace a
// working one.
func (n *Notices) addReceiver(ctx context.Context, req api.SetupAlerts) (out api.SetupDone, err error) {
	current := n.started.Load()
	if current == nil {
		return out, fsapi.Errorf(fsapi.Busy, "the server has just started: try again")
	}
	current.adding.Lock()
	defer current.adding.Unlock()
	now, field := current.o.Settings.Now(), "url"
	var trial, set config.Shared // the new receiver alone, and together with the existing ones
	switch {
	case (req.URL == "") == (req.Email == ""):
		err = invalidField(field, "give either the URL of a webhook, or an e-mail address")
	case req.URL != "":
		trial, set, err = webhookSettings(&req, now.Notify.Webhooks)
	default:
		trial, err = emailSettings(&req)
		set, field = trial, "smtp_server"
	}
	if err != nil {
		return out, err
	}
	for _, key := range slices.Sorted(maps.Keys(set)) {
		if own := current.o.Settings.Own(); own.Overrides(set, key) != "" {
			return out, invalidField(field, "%s is set in %s, which takes precedence: change it there and restart the server",
				own.Overrides(set, key), cmp.Or(own.File, "the server's configuration"))
		}
	}
	c, err := config.Default().With(trial)
	if err != nil {
		return out, invalidField(field, "%v", err)
	}
	list, err := noticeReceivers(&c.Notify)
	if err != nil {
		return out, err
	}
	if err := notice.SendTest(ctx, list[0], serverName(&now.Notify), current.o.Node.Clock.Now()); err != nil {
		return out, invalidField(field, "the test message was not delivered, so nothing was changed: %v", err)
	}
	changed, err := current.o.ChangeSettings(ctx, api.SettingsChange{Set: set})
	changed.Notes = append(replacedReceivers(&now.Notify, &c.Notify), changed.Notes...)
	out.Note = strings.Join(append([]string{
		"A test message was sent to " + cmp.Or(req.Email, list[0].Name) + ": see that it has arrived. Alerts go there from now on.",
	}, changed.Notes...), "\n")
	return out, err
}

// replacedReceivers returns a note for each receiver in have that the single receiver in added replaces.
func replacedReceivers(have, added *config.Notify) (notes []string) {
	for _, w := range have.Webhooks {
		if len(added.Webhooks) > 0 && w.Name == added.Webhooks[0].Name && w.URL != added.Webhooks[0].URL {
			notes = append(notes, "The earlier webhook at "+w.Name+" no longer gets any. For several at one host, use [[notify.webhook]] in the configuration.")
		}
	}
	for _, to := range have.Email.To {
		if len(added.Email.To) > 0 && !slices.Contains(added.Email.To, to) {
			notes = append(notes, to+" no longer gets any. To keep both, give the addresses together, separated by commas.")
		}
	}
	return notes
}

func invalidField(field, format string, args ...any) error {
	return fsapi.InField(field, fsapi.Errorf(fsapi.Invalid, format, args...))
}

// webhookSettings returns the settings for a new webhook, alone and merged with have. The webhook is named
// after its host, which unlike its URL is no secret, and replaces an existing webhook of that name.
func webhookSettings(req *api.SetupAlerts, have []config.NotifyWebhook) (alone, all config.Shared, err error) {
	req.URL = units.Endpoint(req.URL)
	u, err := url.Parse(req.URL)
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, nil, invalidField("url", "want a URL that begins with https:// or http://, as in https://ntfy.sh/YOUR-TOPIC")
	}
	host := strings.ToLower(u.Hostname())
	hook := config.NotifyWebhook{Name: host[:min(len(host), 64)], URL: req.URL, Format: req.Format}
	switch {
	case slices.Contains([]string{notice.JSON, notice.Ntfy, notice.Slack}, hook.Format):
	case hook.Format != "":
		return nil, nil, invalidField("format", "the format is %q: want json, ntfy or slack", hook.Format)
	case strings.Contains(host, "ntfy"):
		hook.Format = notice.Ntfy
	case host == "hooks.slack.com" || strings.HasSuffix(u.Path, "/slack"):
		hook.Format = notice.Slack
	default:
		hook.Format = notice.JSON
	}
	shared := func(list ...config.NotifyWebhook) config.Shared {
		c := config.Config{Notify: config.Notify{Webhooks: list}}
		return config.Shared{"notify.webhook": c.Text("notify.webhook")}
	}
	others := slices.DeleteFunc(slices.Clone(have), func(w config.NotifyWebhook) bool { return w.Name == hook.Name })
	return shared(hook), shared(append(others, hook)...), nil
}

func emailSettings(req *api.SetupAlerts) (config.Shared, error) {
	to, err := mail.ParseAddressList(req.Email)
	switch {
	case err != nil || len(to) == 0:
		return nil, invalidField("email", "%q is no e-mail address: want one such as ann@example.org", req.Email)
	case req.Server == "":
		return nil, invalidField("smtp_server", "name the mail server that sends the messages, as in smtp.example.org")
	case (req.User == "") != (req.Password == ""):
		return nil, invalidField("smtp_user", "give both the user name and the password of the mail server, or neither")
	}
	e := config.NotifyEmail{From: req.From, Server: req.Server, User: req.User, Password: req.Password}
	for _, a := range to {
		e.To = append(e.To, a.Address)
	}
	if _, err := mail.ParseAddress(e.User); err == nil {
		e.From = cmp.Or(e.From, e.User)
	}
	e.From = cmp.Or(e.From, e.To[0])
	e.Server = units.MailServer(e.Server)
	c, set := config.Config{Notify: config.Notify{Email: e}}, config.Shared{}
	for _, key := range []string{"to", "from", "server", "user", "password", "password_file"} {
		set["notify.email."+key] = c.Text("notify.email." + key)
	}
	return set, nil
}
