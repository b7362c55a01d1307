package telemetry

import "github.com/noriahq/noria/cluster/internal/hotkeys"

// A HotKey is a key with many checks. Its fields are Key, and three rates in checks per second: Rate for all checks, Leased
// for those that leases allowed, and Denied for those that cached denials denied.
type HotKey = hotkeys.HotKey

// HotKeys finds the keys with the most checks, in bounded memory. It is safe for concurrent use.
type HotKeys = hotkeys.HotKeys

// SampleEvery is how many checks one call of HotKeys.AddLeased or HotKeys.AddDenied stands for.
const SampleEvery = hotkeys.SampleEvery

// NewHotKeys returns an empty HotKeys.
func NewHotKeys() *HotKeys { return hotkeys.New() }
