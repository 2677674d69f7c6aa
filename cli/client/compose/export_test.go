package compose

// ConvertAs07 converts a project without the defaults that came after version 0.7.
func ConvertAs07(in Input) *Result {
	c := convertServices(in, true)
	c.addWorkloads()
	return &c.result
}
