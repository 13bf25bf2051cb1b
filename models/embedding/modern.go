package embedding

import (
	"encoding/json"
	"fmt"

	"github.com/vectord/vectord/models/embedding/bert"
)

// The kinds of ModernBERT's layers in config.json.
const (
	globalLayer = "full_attention"
	localLayer  = "sliding_attention"
)

// modernSample is the text of bert.Modern.Sample. It has fewer bytes than a sample may have tokens.
const modernSample = "Which train leaves at 7:45? Please refund my payment. The cat sleeps in the garden while it rains.\n" +
	"Der Zug fährt heute nicht. 火车七点出发。 Поезд опаздывает. def load(id): return db.get(id)"

// modernTokensMax limits texts even if a model could read more. Attention takes quadratic time: the
// smallest models need 12 s for so many tokens, and minutes for 32,768. A request has only 30 s.
const modernTokensMax = 8192

// readModern reads the settings of config.json that only ModernBERT has. Some such files also have
// hidden_act, layer_norm_eps and position_embedding_type, which mean nothing for this type.
func readModern(s *settings, c *bert.Config) error {
	m := &bert.Modern{GlobalEvery: 3, GlobalTheta: 160_000, LocalTheta: 10_000} // the library's defaults
	window, activation := 128, "gelu"
	c.Modern, c.Epsilon, c.Positions = m, 1e-5, min(c.Positions, modernTokensMax)
	s.take("norm_eps", &c.Epsilon)
	s.take("hidden_activation", &activation)
	s.take("local_attention", &window)
	s.take("global_attn_every_n_layers", &m.GlobalEvery)
	s.take("global_rope_theta", &m.GlobalTheta)
	s.take("local_rope_theta", &m.LocalTheta)
	m.Reach, m.SiLU = window/2, activation == "silu"
	for _, key := range []string{"attention_bias", "mlp_bias", "norm_bias"} {
		s.require(key, false)
	}
	s.require("rope_scaling", map[string]any{})
	s.require("sliding_window", float64(m.Reach))

	// Since version 5, transformers saves the layers and their positions in another form.
	var layers []string
	var ropes map[string]map[string]json.RawMessage
	s.take("layer_types", &layers)
	s.take("rope_parameters", &ropes)
	if s.err != nil {
		return s.err
	}
	if activation != "gelu" && !m.SiLU {
		return fmt.Errorf("%s: hidden_activation is %s, expected gelu or silu", s.file, activation)
	}
	for i, kind := range layers {
		if m.GlobalEvery > 0 && (kind == globalLayer) != (i%m.GlobalEvery == 0) || kind != globalLayer && kind != localLayer {
			return fmt.Errorf("%s: layer_types has %s at %d, which does not fit global_attn_every_n_layers", s.file, kind, i)
		}
	}
	readRope := func(kind string, theta *float64) error {
		rope := &settings{file: s.file + ": rope_parameters", unread: ropes[kind]}
		rope.take("rope_theta", theta)
		rope.require("rope_type", "default")
		return rope.finish()
	}
	if err := readRope(globalLayer, &m.GlobalTheta); err != nil {
		return err
	}
	return readRope(localLayer, &m.LocalTheta)
}
