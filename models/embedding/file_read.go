//go:build !linux && !darwin

package embedding

// mapped passes the content of a file to a function.
func mapped(name string, use func(content string) error) error {
	content, err := readText(name)
	if err != nil {
		return err
	}
	return use(content)
}
