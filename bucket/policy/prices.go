package policy

// Prices names a file with the prices of models.
type Prices struct {
	// File is the path of the file, relative to Dir.
	File string

	// Dir is the directory of the policy file that names File, or "" for the working directory.
	Dir string
}

// pricesField returns the section prices.
func (a *draft) pricesField() field {
	return field{name: "prices", usage: "prices of models, for limits of usd", optional: true, section: func() ([]field, func(place)) {
		from := &Prices{}
		table := []field{a.pathField("file", "file with the prices; it is read again when it changes", &from.File, &from.Dir)}
		return table, func(place) { a.policy.Prices = from }
	}}
}
