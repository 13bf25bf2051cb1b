package token

import (
	"strings"
	"testing"
)

// TestMisspeltClaims checks that tokens with misspelt claims are refused. Otherwise a token that
// was meant to be restricted would give full access.
func TestMisspeltClaims(t *testing.T) {
	for _, claims := range []string{`{"acces":"r"}`, `{"Access":"r"}`, `{"access ":"r"}`, `{"access":"r","expires":1}`, `{"access":"r","expiry":1}`, `{"access":"r","EXP":1}`,
		`{"access":"m","value_exist":{"collection":"users","matches":[{"key":"a","value":1}]}}`, `{"collections":["a"]}`, `{"roles":{}}`} {
		if got, err := Parse(key, sign(t, claims)); err == nil ||
			!strings.Contains(err.Error(), "unknown object member name") {
			t.Errorf("%s: %+v, %v", claims, got, err)
		}
	}
}
