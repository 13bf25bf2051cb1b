package api

import (
	"encoding/json"
	"maps"
	"slices"
)

// Details says which fields an answer may add to each choice of a question, and their types. Such
// an answer is an object whose "type" is the choice: {"type": "deny", "message": "too much"}. The
// choice alone remains a valid answer.
type Details map[string]map[string]DetailType

// DetailType is the JSON type of a field of an answer.
type DetailType string

// The types of details.
const (
	DetailString DetailType = "string"
	DetailObject DetailType = "object"
)

// choiceField is the field of an answer that has its choice.
const choiceField = "type"

func (d Details) check(choices []string) error {
	for _, choice := range slices.Sorted(maps.Keys(d)) {
		fields := d[choice]
		if !slices.Contains(choices, choice) {
			return Errorf(KindUnprocessable, "details: %s is none of the choices %q", Excerpt(choice), choices)
		}
		if len(fields) > MaxChoiceDetails {
			return Errorf(KindUnprocessable, "details.%s: %d fields, at most %d are accepted", choice, len(fields), MaxChoiceDetails)
		}

		for _, name := range slices.Sorted(maps.Keys(fields)) {
			if name == choiceField {
				return Errorf(KindUnprocessable, "details.%s: the field %q has the choice itself", choice, name)
			}
			if err := CheckLabel("details."+choice, name); err != nil {
				return err
			}
			if err := checkChoice("details."+choice+"."+name, fields[name], DetailString, DetailObject); err != nil {
				return err
			}
		}
	}
	return nil
}

// CheckAnswer returns an error of KindUnprocessable unless an object is one of the choices with
// only the details of that choice.
func (d Details) CheckAnswer(answer map[string]json.RawMessage, choices []string) error {
	var choice string
	if json.Unmarshal(answer[choiceField], &choice) != nil || !slices.Contains(choices, choice) {
		return Errorf(KindUnprocessable, "response.%s: expected one of the choices %q", choiceField, choices)
	}

	for _, name := range slices.Sorted(maps.Keys(answer)) {
		if name == choiceField {
			continue
		}

		want, ok := d[choice][name]
		if !ok {
			return Errorf(KindUnprocessable, "response: the choice %q has no field %s, only %q",
				choice, Excerpt(name), slices.Sorted(maps.Keys(d[choice])))
		}
		if typeOfDetail(answer[name]) != want {
			return Errorf(KindUnprocessable, "response.%s: expected a JSON %s, got %s", name, want, Excerpt(answer[name]))
		}
	}
	return nil
}

// typeOfDetail returns the type of JSON without leading space, or "" if no detail may have it.
func typeOfDetail(value json.RawMessage) DetailType {
	switch value[0] {
	case '"':
		return DetailString
	case '{':
		return DetailObject
	}
	return ""
}
