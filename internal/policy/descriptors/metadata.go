package descriptors

import (
	"encoding/json"

	"github.com/noriahq/noria/internal/policy/strict"
)

func (d *decoder) metadata(n *strict.Node) map[string]any {
	if n.Kind == strict.Empty {
		return nil
	}
	if n.Kind != strict.Mapping {
		d.failf(n, "metadata is %s, expected a mapping", n.Is())
		return nil
	}
	made, _ := jsonValue(n).(map[string]any)
	return made
}

// jsonValue converts n to a JSON value. Numbers, true, false and null are converted even if they are quoted.
func jsonValue(n *strict.Node) any {
	switch n.Kind {
	case strict.Mapping:
		made := make(map[string]any, len(n.Fields))
		for _, f := range n.Fields {
			made[f.Name] = jsonValue(f.Value)
		}
		return made
	case strict.List:
		made := make([]any, len(n.Items))
		for i, item := range n.Items {
			made[i] = jsonValue(item)
		}
		return made
	case strict.Scalar:
		return jsonScalar(n.Text)
	default:
		return nil
	}
}

func jsonScalar(s string) any {
	var v any
	if err := json.Unmarshal([]byte(s), &v); err == nil {
		switch v.(type) {
		case float64, bool, nil:
			return v
		}
	}
	return s
}
