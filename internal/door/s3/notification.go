package s3

import (
	"cmp"
	"encoding/xml"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// eventRule subscribes a webhook, or a listening client, to the events of some keys.
type eventRule struct {
	ID      string   `json:"id,omitempty"`
	Webhook string   `json:"hook"`          // its name in the configuration
	ARN     string   `json:"arn,omitempty"` // as the client wrote it, where that is in MinIO's form
	Events  []string `json:"events"`        // as s3:ObjectCreated:*
	Prefix  string   `json:"prefix,omitempty"`
	Suffix  string   `json:"suffix,omitempty"`
	Kind    string   `json:"kind,omitempty"` // what the client called the target: topic or function; "": queue
}

// The XML of a notification configuration. Topics, queues and functions all map to webhooks.
type (
	notificationXML struct {
		XMLName   xml.Name      `xml:"NotificationConfiguration"`
		NS        string        `xml:"xmlns,attr,omitempty"`
		Topics    []hookRuleXML `xml:"TopicConfiguration"`
		Queues    []hookRuleXML `xml:"QueueConfiguration"`
		Functions []hookRuleXML `xml:"CloudFunctionConfiguration"`
		Bridge    *struct{}     `xml:"EventBridgeConfiguration"`
	}
	hookRuleXML struct {
		ID       string   `xml:"Id,omitempty"`
		Topic    string   `xml:",omitempty"`
		Queue    string   `xml:",omitempty"`
		Function string   `xml:"CloudFunction,omitempty"`
		Event    []string `xml:"Event"`
		Filter   *hookFilterXML
	}
	hookFilterXML struct {
		Rules []filterRuleXML `xml:"S3Key>FilterRule"`
	}
	filterRuleXML struct{ Name, Value string }
)

// hookARN is the prefix of a webhook's ARN.
const hookARN = "arn:strake:webhook:::"

// minioARN matches MinIO's ARN format, the only one that mc sends, and captures the webhook's name.
var minioARN = regexp.MustCompile(`^arn:minio:sqs:[^:]{0,63}:([^:]+):webhook$`)

func knownEvents() []string {
	return []string{
		"s3:ObjectCreated:*", "s3:ObjectCreated:Put", "s3:ObjectCreated:Post", "s3:ObjectCreated:Copy",
		"s3:ObjectCreated:CompleteMultipartUpload",
		"s3:ObjectRemoved:*", "s3:ObjectRemoved:Delete", "s3:ObjectRemoved:DeleteMarkerCreated",
	}
}

func (q *request) parseEventRule(x *hookRuleXML) (r eventRule, err error) {
	arn := x.Topic + x.Queue + x.Function
	name, ok := strings.CutPrefix(arn, hookARN)
	if m := minioARN.FindStringSubmatch(arn); m != nil {
		name, ok, r.ARN = m[1], true, arn
	}
	if !ok || q.opts.Webhooks[name].URL == "" {
		return r, apiErrorf("InvalidArgument", "Unable to validate the destination %q: "+
			"give %sNAME or arn:minio:sqs::NAME:webhook of a [[webhook]] in the server's configuration", arn, hookARN)
	}
	r.ID, r.Webhook, r.Events = x.ID, name, x.Event
	if x.Topic != "" {
		r.Kind = "topic"
	} else if x.Function != "" {
		r.Kind = "function"
	}
	if err := checkEvents(x.Event); err != nil {
		return r, err
	}
	for _, f := range cmp.Or(x.Filter, &hookFilterXML{}).Rules {
		switch strings.ToLower(f.Name) {
		case "prefix":
			r.Prefix = f.Value
		case "suffix":
			r.Suffix = f.Value
		default:
			return r, apiErrorf("InvalidArgument", "filter rule name must be either prefix or suffix")
		}
	}
	if len(r.Events) == 0 {
		return r, apiErrorf("MalformedXML", "A notification needs an Event")
	}
	return r, nil
}

// checkEvents rejects event names that would never be delivered.
func checkEvents(events []string) error {
	for _, e := range events {
		if !slices.Contains(knownEvents(), e) {
			return apiErrorf("InvalidArgument", "There is no event %q: there are %s", e, strings.Join(knownEvents(), ", "))
		}
		if strings.HasPrefix(e, "s3:ObjectCreated:") && !(&eventRule{Events: events}).matches(objectCreated, "") {
			return apiErrorf("NotImplemented", "Strake reports every new object as s3:%s: ask for that instead of %s", objectCreated, e)
		}
	}
	return nil
}

func (q *request) getNotification() error {
	out := notificationXML{NS: namespace}
	for _, r := range q.bucket.settings.Webhooks {
		x := hookRuleXML{ID: r.ID, Event: r.Events}
		for _, f := range []filterRuleXML{{"prefix", r.Prefix}, {"suffix", r.Suffix}} {
			if f.Value != "" {
				x.Filter = cmp.Or(x.Filter, &hookFilterXML{})
				x.Filter.Rules = append(x.Filter.Rules, f)
			}
		}
		target, list := &x.Queue, &out.Queues
		switch r.Kind {
		case "topic":
			target, list = &x.Topic, &out.Topics
		case "function":
			target, list = &x.Function, &out.Functions
		}
		*target = cmp.Or(r.ARN, hookARN+r.Webhook)
		*list = append(*list, x)
	}
	return q.replyXML(http.StatusOK, out)
}

func (q *request) putNotification() error {
	var in notificationXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if in.Bridge != nil {
		return apiErrorf("NotImplemented",
			"Strake does not have EventBridge: send events to %sNAME of a [[webhook]] in the server's configuration", hookARN)
	}
	var rules []eventRule
	for _, x := range slices.Concat(in.Topics, in.Queues, in.Functions) {
		r, err := q.parseEventRule(&x)
		if err != nil {
			return err
		}
		rules = append(rules, r)
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) { s.Webhooks = rules })
}

// matches reports whether the rule selects an event, named without "s3:", on key.
func (r *eventRule) matches(event, key string) bool {
	if !strings.HasPrefix(key, r.Prefix) || !strings.HasSuffix(key, r.Suffix) {
		return false
	}
	kind, _, _ := strings.Cut(event, ":")
	return slices.ContainsFunc(r.Events, func(e string) bool { return e == "s3:"+event || e == "s3:"+kind+":*" })
}
