package redis

import "time"

// Errors of clients without a valid token.
var (
	errNoAuth    = refusal{"NOAUTH", "Authentication required."}
	errWrongPass = refusal{"WRONGPASS", "invalid username-password pair or user is disabled: use a node token as the password, and the token's name or default as the username"}
)

func onAuth(c *conn, words [][]byte) error {
	name := ""
	if len(words) == 3 {
		name = string(words[1])
	}
	if err := c.admit(name, string(words[len(words)-1])); err != nil {
		return err
	}
	return replyOK(c)
}

// admit authenticates the client by token. name has to be "", "default", or the token's name. If the client needs
// no token, both are ignored: it may still send the password of the Redis that the node replaces.
func (c *conn) admit(name, token string) error {
	if c.needsNoToken {
		return nil
	}
	owner, known := c.server.nameOf(token)
	if !known || name != "" && name != "default" && name != owner {
		return errWrongPass
	}
	c.token, c.admitted, c.checked = token, true, time.Now()
	return nil
}

// recheckAfter is the interval at which the token of an open connection is checked.
const recheckAfter = time.Second

// recheckToken withdraws the admission of a client if its token was removed.
func (c *conn) recheckToken() {
	if c.token == "" {
		return
	}
	if now := time.Now(); now.Sub(c.checked) >= recheckAfter {
		c.checked = now
		if _, ok := c.server.nameOf(c.token); !ok {
			c.token, c.admitted = "", false
		}
	}
}

// nameOf returns the name of a token, and whether the token is known.
func (s *Server) nameOf(token string) (name string, ok bool) {
	if name, ok = s.Tokens.Name(token); ok {
		return name, true
	}
	return s.Admin.Name(token)
}
