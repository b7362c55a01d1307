package noria

import (
	"log/slog"
	"regexp"
	"strings"
)

// An adviser rewrites advice about the commands and flags of the noria binary, which an embedding service does not have.
type adviser struct {
	forget *regexp.Regexp
	terms  *strings.Replacer
}

func newAdviser() adviser {
	return adviser{
		forget: regexp.MustCompile(`noria members forget (.+)$`),
		terms: strings.NewReplacer(
			"noria members forget", "fleet.Node().Forget",
			"noria members", "fleet.Node().Status",
			"noria state begin-anew", "fleet.Node().BeginAnew",
			"--max-keys", "Config.Node.MaxKeys",
			"Advertise (--advertise-gossip, or --advertise-peer for both ports)", "Config.Node.GossipAdvertise",
			"--serve-alone", "Config.Node.Alone",
			"--advertise-peer", "Config.Peers.Advertise",
			"--advertise-gossip", "Config.Node.GossipAdvertise",
			"--peer", "Config.Peers.Listen",
			"--state", "Config.StateDir",
		),
	}
}

func (a adviser) rewrite(text string) string {
	return a.terms.Replace(a.forget.ReplaceAllString(text, "fleet.Node().Forget for $1; Config.Node.ForgetAfter does that automatically"))
}

// rewriteRecord rewrites the attributes err and help. Alerts may match the message, so advice in it is repeated as help.
func (a adviser) rewriteRecord(old slog.Record) slog.Record {
	record := slog.NewRecord(old.Time, old.Level, old.Message, old.PC)
	for attr := range old.Attrs {
		if attr.Key == "err" || attr.Key == "help" {
			if text := a.rewrite(attr.Value.String()); text != attr.Value.String() {
				attr.Value = slog.StringValue(text)
			}
		}
		record.AddAttrs(attr)
	}
	if help := a.rewrite(old.Message); help != old.Message {
		record.AddAttrs(slog.String("help", help))
	}
	return record
}

// An advisedError is an error whose advice is rewritten.
type advisedError struct{ error }

func (e advisedError) Error() string { return newAdviser().rewrite(e.error.Error()) }

func (e advisedError) Unwrap() error { return e.error }
