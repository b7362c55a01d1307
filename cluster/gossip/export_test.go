package gossip

// NameOf returns memberlist's name for a run of a node.
var NameOf = nameOf

// MemberList is what a Transport's ModelList returns.
type MemberList = memberList
