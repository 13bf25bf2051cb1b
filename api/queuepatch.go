package api

import (
	"errors"
	"slices"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// MaxQueueSettingsBytes is the maximum length of QueuePatch.Settings.
const MaxQueueSettingsBytes = 64 << 10

// QueuePatch changes some settings of a queue, and leaves the others as they are.
type QueuePatch struct {
	// Settings is a JSON object with some fields of a QueueConfig; nil: none. See QueueConfig.Merge.
	Settings []byte `json:"settings,omitempty"`
	// Initial is the configuration with which a missing queue is created, before Settings change
	// it. nil: the queue must exist.
	Initial *QueueConfig `json:"initial,omitempty"`
	// Replace lets Initial also replace the configuration of an existing queue. A paused queue stays
	// paused unless Settings resume it, because many programs declare their queues at each start.
	Replace bool `json:"replace,omitempty"`
}

// Check returns an error if the patch is invalid for every queue.
func (p *QueuePatch) Check() error {
	if len(p.Settings) > MaxQueueSettingsBytes {
		return Errorf(KindTooLarge, "settings: %d bytes, at most %d are accepted", len(p.Settings), MaxQueueSettingsBytes)
	}
	if p.Initial != nil {
		return p.Initial.Check()
	}
	if p.Replace {
		return Errorf(KindInvalid, "replace: needs an initial configuration")
	}
	return nil
}

// LimitsDeadLetters reports whether the patch names a limit on dead letters, even as null.
func (p *QueuePatch) LimitsDeadLetters() bool {
	if c := p.Initial; c != nil && (c.MaxDeadLetterBytes != 0 || c.Fairness.MaxDeadLetterBytesPerKey != 0) {
		return true
	}

	var named struct {
		OfQueue  jsontext.Value `json:"max_dead_letter_bytes"`
		Fairness struct {
			PerKey jsontext.Value `json:"max_dead_letter_bytes_per_key"`
		} `json:"fairness"`
	}
	_ = jsonv2.Unmarshal(p.Settings, &named) // Apply refuses malformed settings
	return len(named.OfQueue)+len(named.Fairness.PerKey) > 0
}

// Apply returns the configuration that the patch gives a queue, or an error if that is not valid.
// present is nil for a missing queue, and then p.Initial must be set.
func (p *QueuePatch) Apply(present *QueueConfig) (QueueConfig, error) {
	var config QueueConfig
	switch {
	case present == nil:
		config = *p.Initial
	case p.Replace:
		config = *p.Initial
		config.Paused = config.Paused || present.Paused
	default:
		config = *present
	}

	if len(p.Settings) > 0 {
		if err := config.Merge(p.Settings); err != nil {
			return QueueConfig{}, Errorf(KindInvalid, "settings: %v", err)
		}
	}
	return config, config.Check()
}

// Merge overwrites the fields that a JSON object names, in nested objects too. A null removes an
// optional setting, and leaves any other as it is. An object that resumes the queue also lifts a
// max_in_flight of 0, unless it sets that too.
//
// Merge returns the decoder's error for unknown fields and wrong types. It does not call Check.
func (c *QueueConfig) Merge(settings []byte) error {
	c.IndexFields = slices.Clone(c.IndexFields) // the decoder reuses the memory
	if err := jsonv2.Unmarshal(settings, c, jsonv2.RejectUnknownMembers(true), c.nulls()); err != nil {
		return err
	}

	var given struct {
		Paused      *bool `json:"paused"`
		MaxInFlight *int  `json:"max_in_flight"`
	}
	if err := jsonv2.Unmarshal(settings, &given); err != nil {
		return err
	}
	if given.Paused != nil && given.MaxInFlight == nil {
		c.SetPaused(*given.Paused)
	}
	return nil
}

// nulls returns the option that tells the decoder what a null means for each field of c.
func (c *QueueConfig) nulls() jsonv2.Options {
	rate := &c.RateLimit
	keyRate := &c.Fairness.RateLimitPerKey

	return jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(func(d *jsontext.Decoder, field any) error {
		if d.PeekKind() != 'n' {
			return errors.ErrUnsupported
		}

		switch field {
		case rate, &rate.PerSecond, &rate.Steps, keyRate, &keyRate.PerSecond, &keyRate.Steps,
			&c.Fairness, &c.Fairness.MaxInFlightPerKey, &c.Fairness.MaxRunsPerKey, &c.TagFlag, &c.IndexFields,
			&c.MaxDeadLetterBytes, &c.Fairness.MaxDeadLetterBytesPerKey:
			return errors.ErrUnsupported // the decoder stores the zero value
		case &c.MaxInFlight:
			c.MaxInFlight = MaxQueueTasks
		}
		return d.SkipValue()
	}))
}
