package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/textfile"
)

type accessPolicyCmd struct {
	Set    accessPolicySetCmd    `cmd:"" help:"Create or replace an access policy. It takes effect at once."`
	Show   accessPolicyShowCmd   `cmd:"" help:"Print an access policy."`
	List   accessPolicyListCmd   `cmd:"" help:"List access policies, with their users and groups."`
	Remove accessPolicyRemoveCmd `cmd:"" help:"Remove an access policy that no user or group has."`
}

type accessPolicySetCmd struct {
	Name string `arg:"" help:"Name of the policy."`
	File string `arg:"" help:"File with the policy in AWS's JSON format (- for standard input)." type:"path"`
}

func (c *accessPolicySetCmd) Run(g *globals) error {
	var text []byte
	var err error
	if c.File == "-" {
		text, err = textfile.ReadAll(os.Stdin, "standard input")
	} else {
		text, err = textfile.Read(c.File)
	}
	if err != nil {
		return err
	}
	req := api.AccessPolicyPut{Name: c.Name, Text: string(textfile.Decode(text))}
	stored, err := client.Invoke(g.ctx, g.client(), apiv1.PutAccessPolicy, req)
	if err != nil {
		return err
	}
	stored.Name = c.Name // an earlier release answers nothing
	return g.out.value(stored, func(w io.Writer) {
		inert.Fprintf(w, "access policy %s is in effect\n", c.Name)
		for _, note := range stored.Notes {
			inert.Fprintf(w, "  %s\n", note)
		}
	})
}

type accessPolicyShowCmd struct {
	Name string `arg:"" help:"Name of the policy."`
}

func (c *accessPolicyShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowAccessPolicy, api.Named{Name: c.Name}, func(w io.Writer, p api.AccessPolicy) {
		var b bytes.Buffer
		if json.Indent(&b, []byte(p.Text), "", "  ") == nil {
			p.Text = b.String()
		}
		fmt.Fprintln(w, p.Text)
	})
}

type accessPolicyListCmd struct{}

func (c *accessPolicyListCmd) Run(g *globals) error {
	return report(g, apiv1.ListAccessPolicies, api.Empty{}, func(w io.Writer, l api.AccessPolicies) {
		var t [][]any
		for _, p := range l.Policies {
			t = append(t, []any{p.Name, joined(p.Users), joined(p.Groups), map[bool]string{true: "built in"}[p.Builtin]})
		}
		rows(w, []any{"POLICY", "USERS", "GROUPS", ""}, t)
	})
}

type accessPolicyRemoveCmd struct {
	Name string `arg:"" help:"Name of the policy."`
}

func (c *accessPolicyRemoveCmd) Run(g *globals) error {
	return change(g, apiv1.DeleteAccessPolicy, api.Named{Name: c.Name}, c.Name, "deleted access policy %s")
}
