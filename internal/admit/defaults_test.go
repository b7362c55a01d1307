package admit_test

import "testing"

// Every entry point applies the same guards to a policy that does not ask for them.
func TestDefaultGuards(t *testing.T) {
	runScenarios(t, []scenario{
		{
			name: "a route needs credentials unless it is open", identities: "keys: KEYS", route: "limits: [user]",
			limits: "user: {key: identity.id, limit: quota 9}",
			others: "docs: {path: /docs, UP, anonymous: allow}, trial: {path: /trial, UP, anonymous: allow, limits: [user]}", script: `
			-> 401 unauthorized
			key=ann -> 200 user=8/9
			/docs -> 200
			/trial -> 200 user=8/9
			/Docs -> 401 unauthorized`,
		},
		{
			name: "a closed route guards its other spellings", identities: "keys: KEYS, anonymous: allow",
			others: `admin: {path: /admin, UP, anonymous: deny}, exact: {path: /exact, UP, anonymous: deny, loose: false},
				remove: {path: /items, methods: [DELETE], UP, anonymous: deny}`, script: `
			-> 200
			/admin -> 401 unauthorized
			/Admin/users -> 401 unauthorized
			/admin;x/users -> 401 unauthorized
			/admin.json -> 401 unauthorized
			/Admin/users key=guess -> 401 unauthorized
			/Admin/users key=ann -> 200
			/administrators -> 200
			POST /items/7 -> 200
			POST /items/7?_method=DELETE -> 401 unauthorized
			/exact -> 401 unauthorized
			/Exact -> 200`,
		},
		{
			name: "foreign credentials pass only where no identity matters", identities: "keys: KEYS, anonymous: allow", route: "limits: [ip]",
			limits: "ip: {key: client.ip, limit: quota 9}, user: {key: identity.id, limit: quota 9}",
			others: "api: {path: /api, UP, limits: [user]}, echo: {path: /echo, UP, identity_headers: {X-Id: identity.id}}", script: `
			token=session -> 200 ip=8/9
			password=hunter2 -> 200 ip=7/9
			key=bob -> 200 ip=6/9
			/api token=session -> 401 unauthorized
			/echo token=session -> 401 unauthorized
			/API token=session -> 401 unauthorized ip=8/9
			revoke bob
			key=bob -> 401 unauthorized ip=7/9
			key=bob token=session -> 401 unauthorized ip=6/9
			distrust begins
			token=session -> 200 ip=5/9
			key=ann -> 503 credentials-unknown`,
		},
		{
			name: "spellings and overrides share the buckets of their route", route: "limits: [site]",
			limits: `site: {limit: quota 99}, login: {key: path, limit: quota 9}, remove: {limit: quota 9}, exact: {limit: quota 9}`,
			others: `login: {path: /login, methods: [POST], UP, limits: [login]}, remove: {path: /items, methods: [DELETE], UP, limits: [remove]},
				exact: {path: /exact, methods: [DELETE], UP, loose: false, limits: [exact]}`, script: `
			POST /login -> 200 login=8/9
			POST /Login -> 200 site=98/99 login=7/9
			POST /login.json -> 200 site=97/99 login=6/9
			GET /Login -> 200 site=96/99
			POST /items/7 -> 200 site=95/99
			POST /items/7 X-HTTP-Method-Override=delete -> 200 site=94/99 remove=8/9
			POST /Items/7?_method=PUT&_method=DELETE -> 200 site=93/99 remove=7/9
			POST /exact?_method=DELETE -> 200 site=92/99
			DELETE /Exact -> 200 site=91/99`,
		},
		{
			name: "conditions see spellings and overrides", route: "limits: [login, remove]",
			limits: `login: {when: path == "/login", limit: quota 9}, remove: {when: method == "DELETE", limit: quota 9}`, script: `
			/login -> 200 login=8/9
			/LOGIN -> 200 login=7/9
			/logins -> 200
			POST /a?_method=DELETE -> 200 remove=8/9`,
		},
	})
}
