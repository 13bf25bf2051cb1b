package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

// object is a part of a filter in its JSON form.
type object = map[string]any

// filter returns the filter of --since, --until and --where, or nil.
func (c *searchCmd) filter() (*api.Filter, error) {
	var all []object
	for _, bound := range [][3]string{{"since", ">=", c.Since}, {"until", "<=", c.Until}} {
		if flag, operator, date := bound[0], bound[1], bound[2]; date != "" {
			within, ok := timeRange(operator, date, time.Local)
			if !ok {
				return nil, fmt.Errorf("--%s: %q is no date such as 2025-03-01 or 2025-03-01T12:00", flag, date)
			}
			all = append(all, object{"key": "metadata." + api.FileModifiedKey, "range": within})
		}
	}
	for _, text := range c.Where {
		condition, err := parseWhere(text)
		if err != nil {
			return nil, fmt.Errorf("--where %q: %w", text, err)
		}
		all = append(all, condition)
	}
	if len(all) == 0 {
		return nil, nil
	}
	return filterOf(all)
}

// filterOf returns the filter in which all conditions must hold.
func filterOf(all []object) (*api.Filter, error) {
	encoded, err := json.Marshal(object{"must": all})
	if err != nil {
		return nil, err
	}
	return api.ParseFilter(encoded)
}

var (
	wherePattern = regexp.MustCompile(`^\s*([^=!<>]*[^=!<>\s])\s*(==?|!=|<=|>=|<|>)\s*(.*?)\s*$`)
	plainKey     = regexp.MustCompile(`^[\w.-]+$`)
	rangeKeys    = map[string]string{"<": "lt", "<=": "lte", ">": "gt", ">=": "gte"}
)

// parseWhere converts a condition such as tags=work. A list matches if one of its values does.
func parseWhere(text string) (object, error) {
	parts := wherePattern.FindStringSubmatch(text)
	if parts == nil {
		return nil, errors.New("expected a key, one of = != < <= > >=, and a value")
	}
	key, operator, value := "metadata."+parts[1], parts[2], parts[3]
	if !plainKey.MatchString(parts[1]) {
		key = `metadata."` + parts[1] + `"`
	}
	_, isNumber := api.ParseNumber([]byte(value))
	isNumber = isNumber && json.Valid([]byte(value)) // 01234 is a text
	if rangeKeys[operator] == "" {                   // the file decides whether 2020 is a number or a text
		forms := []object{{"key": key, "match": object{"value": strings.Trim(value, `"'`)}}}
		day, isTime := timeRange(">=", value, time.UTC)
		switch {
		case isNumber:
			forms = append(forms, object{"key": key, "range": object{"gte": json.Number(value), "lte": json.Number(value)}})
		case value == "true" || value == "false":
			forms = append(forms, object{"key": key, "match": object{"value": value == "true"}})
		case isTime:
			end, _ := timeRange("<=", value, time.UTC)
			day["lte"] = end["lte"]
			forms = append(forms, object{"key": key, "range": day})
		}
		if operator == "!=" {
			return object{"must_not": forms}, nil
		}
		return object{"should": forms}, nil
	}
	if isNumber {
		return object{"key": key, "range": object{rangeKeys[operator]: json.Number(value)}}, nil
	}
	within, ok := timeRange(operator, value, time.UTC) // the server reads a date without a zone in UTC
	if !ok {
		return nil, fmt.Errorf("%s needs a number or a date", operator)
	}
	return object{"key": key, "range": within}, nil
}

// timeRange returns the range for a comparison with a time. A date stands for its whole day.
func timeRange(operator, value string, zone *time.Location) (within object, ok bool) {
	micros, ok := api.ParseDatetimeIn(value, zone)
	t := time.UnixMicro(int64(micros)).In(zone)
	if len(value) == len(time.DateOnly) && (operator == "<=" || operator == ">") {
		t = t.AddDate(0, 0, 1).Add(-time.Microsecond)
	}
	return object{rangeKeys[operator]: t.Format(time.RFC3339Nano)}, ok
}
