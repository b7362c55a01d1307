package admit_test

func schedulerScenarios() []scenario {
	const pace, keys = "pace: {limit: 1/s burst 1}", "keys: KEYS, anonymous: allow"
	return []scenario{
		{
			name: "a quiet tenant passes a backlog", identities: keys, limits: pace,
			scheduler: "limits: [pace], tenant: identity.id, tiers: {free: 2}", script: `
			key=ann -> 200 pace=0/1
			& key=ann -> 200 pace=0/1 after 2s
			& key=ann -> 200 pace=0/1 after 3s
			key=bob -> 200 pace=0/1 after 1s`,
		},
		{name: "low priority goes last", limits: pace, scheduler: `limits: [pace], low: method == "PUT"`, script: `
			-> 200 pace=0/1
			& PUT -> 200 pace=0/1 after 3s
			& -> 200 pace=0/1 after 1s
			-> 200 pace=0/1 after 2s`},
		{
			name: "own limits are checked on arrival and charged at the turn", scheduler: "limits: [pace]", route: "limits: [quota, trial]",
			limits: pace + ", quota: {limit: quota 2}, trial: {limit: quota 1, shadow: true}", script: `
			-> 200 quota=1/2 pace=0/1
			leave -> 499 after 100ms
			& -> 200 quota=0/2 pace=0/1 shadow=trial after 900ms
			-> 429 denied by quota (quota 2) quota=0/2 pace=1/1 after 1.9s
			-> 429 denied by quota (quota 2) quota=0/2`,
		},
		{name: "a scheduler rejects early", limits: pace, scheduler: "limits: [pace]", route: "queue: {wait: 500ms}", script: `
			-> 200 pace=0/1
			-> 429 queue-full
			sleep 600ms
			-> 200 pace=0/1 after 400ms`},
		{
			name: "a full scheduler drops from the longest backlog", identities: keys, limits: pace, route: "queue: {requests: 2}",
			scheduler: "limits: [pace], tenant: identity.id, tiers: {free: 2}", script: `
			key=ann -> 200 pace=0/1
			& key=ann -> 200 pace=0/1 after 2s
			& key=ann -> 429 queue-full
			key=bob -> 200 pace=0/1 after 1s`,
		},
		{
			name: "a request waits only for the limits that apply to it", identities: keys, scheduler: "limits: [write, pace], tenant: identity.id",
			limits: `write: {when: method == "PUT", limit: 6/m burst 1}, pace: {when: path != "/free", limit: 1/s burst 1}`, script: `
			PUT -> 200 write=0/6 pace=0/1
			/free -> 200
			key=guess -> 401 unauthorized
			-> 200 pace=0/1 after 1s
			PUT -> 200 write=0/6 pace=0/1 after 9s`,
		},
		{name: "a scheduler follows on_lost: deny", limits: "pace: {limit: 1/s, on_lost: deny}", scheduler: "limits: [pace]", script: `
			cut
			-> 503 undecided by degraded-pace (1/s)`},
		{name: "a scheduler follows on_lost: allow", limits: "pace: {limit: 1/s, on_lost: allow}", scheduler: "limits: [pace]", script: `
			cut
			-> 200
			-> 200`},
	}
}
