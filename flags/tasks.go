package flags

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
)

// A queue can have a flag that chooses one more tag for each of its tasks; see
// api.QueueConfig.TagFlag. So a rollout sends more and more tasks to the agents that run a new
// version, and guards compare how the tasks end.

// Tag returns the tag that the flag chooses for a task of the given type: the value of the variant,
// if that is a string. "" means no tag. The subject of the flag is the task's id.
func (f *Flag) Tag(id api.TaskID, kind string) (tag string) {
	attributes, err := json.Marshal(map[string]string{keyAttribute: id.String(), "type": kind})
	if err != nil {
		return ""
	}
	subject, err := NewSubject(attributes)
	if err != nil {
		return ""
	}
	defer subject.Close()
	return tagOf(f.Evaluate(subject).Value)
}

// Tags returns all tags that the flag can choose.
func (f *Flag) Tags() (tags []string) {
	for _, value := range f.Info.Flag.Variants {
		if tag := tagOf(value); tag != "" {
			tags = append(tags, tag)
		}
	}
	slices.Sort(tags)
	return slices.Compact(tags)
}

// tagOf returns the text in a value, or "" for any other value.
func tagOf(value json.RawMessage) (tag string) {
	if json.Unmarshal(value, &tag) != nil {
		return ""
	}
	return tag
}

// variantWith returns the variant whose tag is one of the capabilities of an agent. If there is no
// such variant, it returns the first variant without a tag, in the order of names. "" means that
// the agent belongs to no variant.
func (f *Flag) variantWith(capabilities []string) (variant string) {
	for _, name := range slices.Sorted(maps.Keys(f.Info.Flag.Variants)) {
		tag := tagOf(f.Info.Flag.Variants[name])
		if tag != "" && slices.Contains(capabilities, tag) {
			return name
		}
		if tag == "" && variant == "" {
			variant = name
		}
	}
	return variant
}

// Attempted counts an attempt at a task as outcomes of a flag. The capabilities belong to the
// agent. It does not block.
func (s *Set) Attempted(flag string, capabilities []string, a api.TaskAttempt) {
	f := s.Get(flag)
	if f == nil || !guarded(&f.Info) {
		return
	}
	variant := f.variantWith(capabilities)
	if variant == "" {
		return
	}
	count := func(metric string, value float64) { s.own.count(flag, outcomeKind{variant, metric}, value) }
	if a.Failed {
		count(api.MetricTaskFailures, 1)
		return
	}
	count(api.MetricTaskFailures, 0)
	count(api.MetricTaskSeconds, a.Duration.Seconds())
	count(api.MetricTaskRetries, float64(a.Retries))
}
