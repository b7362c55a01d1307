package noriacaddy

import (
	"strings"

	"github.com/caddyserver/caddy/v2/caddyconfig"
	"github.com/caddyserver/caddy/v2/caddyconfig/caddyfile"
	"github.com/caddyserver/caddy/v2/caddyconfig/httpcaddyfile"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

// registerDirectives adds noria to the Caddyfile, as a directive and as a global option. Outside of
// route blocks, limits run before the check of credentials, which may cost more.
func registerDirectives() {
	httpcaddyfile.RegisterGlobalOption("noria", func(d *caddyfile.Dispenser, _ any) (any, error) {
		a := new(App)
		err := a.UnmarshalCaddyfile(d)
		return httpcaddyfile.App{Name: "noria", Value: caddyconfig.JSON(a, nil)}, err
	})
	httpcaddyfile.RegisterHandlerDirective("noria", func(h httpcaddyfile.Helper) (caddyhttp.MiddlewareHandler, error) {
		limit := new(Handler)
		return limit, limit.UnmarshalCaddyfile(h.Dispenser)
	})
	httpcaddyfile.RegisterDirectiveOrder("noria", httpcaddyfile.Before, "basic_auth")
}

// UnmarshalCaddyfile implements caddyfile.Unmarshaler:
//
//	noria [<matcher>] {
//		name    <name>
//		limit   <limit>
//		key     <placeholders>
//		on_lost share|deny|allow
//	}
func (h *Handler) UnmarshalCaddyfile(d *caddyfile.Dispenser) error {
	return readBlock(d, map[string]*string{"name": &h.Name, "limit": &h.Limit, "key": &h.Key, "on_lost": &h.OnLost}, nil, nil)
}

// UnmarshalCaddyfile implements caddyfile.Unmarshaler:
//
//	noria {
//		name        <name>
//		join        <places...>
//		gossip      <host:port>
//		peer        <host:port>
//		secret      <secret>
//		secret_mode accept|use|require
//		insecure
//	}
func (a *App) UnmarshalCaddyfile(d *caddyfile.Dispenser) error {
	texts := map[string]*string{"name": &a.Name, "gossip": &a.Gossip, "peer": &a.Peer, "secret": &a.Secret, "secret_mode": &a.SecretMode}
	return readBlock(d, texts, map[string]*[]string{"join": &a.Join}, map[string]*bool{"insecure": &a.Insecure})
}

// readBlock reads a directive and its block. Each line has an option and its value. Options in
// texts have one value, those in lists may have several, and those in flags have none.
func readBlock(d *caddyfile.Dispenser, texts map[string]*string, lists map[string]*[]string, flags map[string]*bool) error {
	d.Next() // the directive itself
	if d.NextArg() {
		return d.Errf("unexpected %q, expected a block { ... }", d.Val())
	}
	for d.NextBlock(0) {
		option := d.Val()
		text, list, flag := texts[option], lists[option], flags[option]
		if text == nil && list == nil && flag == nil {
			return d.Errf("unknown option %q", option)
		}
		args := d.RemainingArgs()
		switch {
		case flag != nil && len(args) > 0:
			return d.Errf("%s takes no value", option)
		case flag != nil:
			*flag = true
		case len(args) == 0:
			return d.Errf("%s has no value", option)
		case list != nil:
			*list = append(*list, args...)
		case *text != "":
			return d.Errf("%s is set twice", option)
		default:
			*text = strings.Join(args, " ") // a limit has several words
		}
	}
	return nil
}
