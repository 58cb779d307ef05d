package iam

import (
	"strconv"
	"strings"
	"time"
)

// Condition keys that several packages use, in lower case.
const (
	// IfNoneMatchKey is "*" in a write that cannot replace anything.
	IfNoneMatchKey = "s3:if-none-match"
	// CreationKey is false in the steps of a multipart upload that change no object. In any other write it is true.
	CreationKey = "s3:objectcreationoperation"
)

const (
	userNameKey     = "aws:username"
	principalARNKey = "aws:principalarn"
	prefixKey       = "s3:prefix"
	userARNPrefix   = "arn:aws:iam:::user/"
)

// valueType is what a condition key holds, or an operator compares.
type valueType string

const (
	typeText    valueType = "text"
	typeNumber  valueType = "a number"
	typeDate    valueType = "a date"
	typeBool    valueType = "true or false"
	typeAddress valueType = "an IP address"
)

// conditionKey describes a key that requests can have.
type conditionKey struct {
	holds   valueType
	actions string // patterns of the actions whose requests can have it, in lower case; "": all
	values  string // all that it can be; "": any
}

const (
	objectPuts  = "s3:putobject*"
	aclPuts     = "s3:putobject* s3:putbucket* s3:createbucket"
	onObjects   = "s3:*object* s3:*upload* s3:bypass*"
	taggedReads = "s3:getobject* s3:putobject*tagging s3:putobject*acl s3:deleteobject*tagging"
)

// conditionKeys are the keys that the doors provide. A name that ends in a slash is followed by the name of a tag.
var conditionKeys = map[string]conditionKey{
	userNameKey:                 {holds: typeText},
	principalARNKey:             {holds: typeText},
	"aws:principaltype":         {holds: typeText, values: "User Anonymous"},
	"aws:principalisawsservice": {holds: typeBool, values: "false"},
	"aws:viaawsservice":         {holds: typeBool, values: "false"},
	"aws:sourceip":              {holds: typeAddress},
	"aws:securetransport":       {holds: typeBool, values: "true false"},
	"aws:currenttime":           {holds: typeDate},
	"aws:epochtime":             {holds: typeNumber},
	"aws:useragent":             {holds: typeText},
	"aws:referer":               {holds: typeText},
	"s3:tlsversion":             {holds: typeNumber},

	"s3:signatureversion":     {holds: typeText, values: "AWS AWS4-HMAC-SHA256"},
	"s3:signatureage":         {holds: typeNumber},
	"s3:authtype":             {holds: typeText, values: "REST-HEADER REST-QUERY-STRING POST"},
	"s3:x-amz-content-sha256": {holds: typeText},

	prefixKey:      {holds: typeText, actions: "s3:list*"},
	"s3:delimiter": {holds: typeText, actions: "s3:list*"},
	"s3:max-keys":  {holds: typeNumber, actions: "s3:list*"},
	"s3:versionid": {holds: typeText, actions: onObjects},

	CreationKey:                          {holds: typeBool, actions: "s3:putobject", values: "true false"},
	IfNoneMatchKey:                       {holds: typeText, actions: onObjects},
	"s3:if-match":                        {holds: typeText, actions: onObjects},
	"s3:x-amz-copy-source":               {holds: typeText, actions: onObjects},
	"s3:x-amz-metadata-directive":        {holds: typeText, actions: onObjects},
	"s3:x-amz-storage-class":             {holds: typeText, actions: objectPuts},
	"s3:x-amz-website-redirect-location": {holds: typeText, actions: objectPuts},

	"s3:x-amz-server-side-encryption":                    {holds: typeText, actions: objectPuts},
	"s3:x-amz-server-side-encryption-aws-kms-key-id":     {holds: typeText, actions: objectPuts},
	"s3:x-amz-server-side-encryption-customer-algorithm": {holds: typeText, actions: onObjects},

	"s3:x-amz-acl":                {holds: typeText, actions: aclPuts},
	"s3:x-amz-grant-read":         {holds: typeText, actions: aclPuts},
	"s3:x-amz-grant-write":        {holds: typeText, actions: aclPuts},
	"s3:x-amz-grant-read-acp":     {holds: typeText, actions: aclPuts},
	"s3:x-amz-grant-write-acp":    {holds: typeText, actions: aclPuts},
	"s3:x-amz-grant-full-control": {holds: typeText, actions: aclPuts},
	"s3:x-amz-object-ownership":   {holds: typeText, actions: "s3:createbucket s3:putbucket*"},

	"s3:existingobjecttag/":   {holds: typeText, actions: taggedReads},
	"s3:requestobjecttag/":    {holds: typeText, actions: objectPuts},
	"s3:requestobjecttagkeys": {holds: typeText, actions: objectPuts},

	"s3:object-lock-mode":                     {holds: typeText, actions: objectPuts, values: "GOVERNANCE COMPLIANCE"},
	"s3:object-lock-retain-until-date":        {holds: typeDate, actions: objectPuts},
	"s3:object-lock-remaining-retention-days": {holds: typeNumber, actions: objectPuts},
	"s3:object-lock-legal-hold":               {holds: typeText, actions: objectPuts, values: "ON OFF"},
}

func findConditionKey(name string) (conditionKey, bool) {
	if i := strings.IndexByte(name, '/'); i >= 0 {
		name = name[:i+1]
	}
	k, ok := conditionKeys[name]
	return k, ok
}

// context returns the request's values for a condition key. It derives those that are the same at every door.
func (who *Identity) context(key string, r *Request) []string {
	if who.Name != "" {
		switch key {
		case userNameKey:
			return []string{who.Name}
		case principalARNKey:
			return []string{userARNPrefix + who.Name}
		case "aws:principaltype":
			return []string{"User"}
		case "aws:principalisawsservice", "aws:viaawsservice": // AWS's policies use them to exempt its own services
			return []string{"false"}
		}
	}
	if value, ok := r.Context[key]; ok {
		return value
	}
	switch { // a mount's context lasts for days, so the time is not in it
	case key == "aws:currenttime":
		return []string{time.Now().UTC().Format(time.RFC3339)}
	case key == "aws:epochtime":
		return []string{strconv.FormatInt(time.Now().Unix(), 10)}
	case key == "aws:principaltype":
		return []string{"Anonymous"}
	case key == CreationKey && r.Action == "s3:PutObject":
		return []string{"true"}
	}
	return nil
}

// withoutAccount removes the account number from the ARN of a user. As in a Principal, it does not count.
func withoutAccount(arn string) string {
	if _, name, ok := strings.Cut(arn, ":user/"); ok && strings.HasPrefix(arn, "arn:aws:iam:") {
		return userARNPrefix + name
	}
	return arn
}
