// SPDX-License-Identifier: Apache-2.0

package config

import (
	"net/url"
	"strconv"
	"strings"
	"unicode"
)

// The URLs to which a cluster reports failovers and problems, or that it is alive. Such a URL usually contains a key,
// so no error message may quote it.

func (p *parser) validateNotify() {
	p.validateWebhook("PGQUORUM_NOTIFY", p.cfg.Notify.Reveal())
	p.validateWebhook("PGQUORUM_NOTIFY_ALIVE", p.cfg.NotifyAlive.Reveal())
}

// validateWebhook checks a secret URL. The errors of url.Parse quote it, so none is passed on.
func (p *parser) validateWebhook(name, text string) {
	if text == "" {
		return
	}
	u, err := url.Parse(text)
	switch {
	case strings.ContainsFunc(text, unicode.IsSpace):
		p.fail(name, "give one URL, and write a space as %20", "contains white space")
	case err != nil || strings.Contains(u.Fragment, "@"):
		p.fail(name, "percent-encode special characters in the user name and password, such as # as %23", "is not a valid URL")
	case (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "":
		p.fail(name, "for example https://chat.example.com/hooks/KEY", "must begin with https:// or http:// and a host")
	case u.Port() != "":
		if port, err := strconv.Atoi(u.Port()); err != nil || port < 1 || port > 65535 {
			p.fail(name, "", "has no port between 1 and 65535")
		}
	}
}
