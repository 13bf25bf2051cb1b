package grpcserver

import (
	"encoding/json"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
)

// schemaOf decodes the schema of a payload index: a type with parameters, or only a type.
func schemaOf(m *qdrant.CreateFieldIndexCollection) (api.FieldSchema, error) {
	var none api.FieldSchema
	typed := ""
	if m.FieldType != nil {
		var ok bool
		if typed, ok = fieldTypes.of(m.GetFieldType()); !ok {
			return none, api.Errorf(api.KindInvalid, "field_type: unknown type %d", m.GetFieldType())
		}
	}
	if m.GetFieldIndexParams().GetIndexParams() == nil {
		if typed == "" {
			return none, missing("field_type")
		}
		return api.FieldSchema{Type: api.FieldType(typed)}, nil
	}
	raw, err := indexParamsOf(m.GetFieldIndexParams())
	if err != nil {
		return none, err
	}
	schema, err := api.ParseFieldSchema(raw)
	if err == nil && typed != "" && string(schema.Type) != typed {
		err = api.Errorf(api.KindInvalid, "field_type: %s, but field_index_params are those of %s",
			typed, schema.Type)
	}
	return schema, err
}

// indexParamsOf returns the parameters as JSON.
func indexParamsOf(m *qdrant.PayloadIndexParams) (json.RawMessage, error) {
	named := func(t api.FieldType) values { return values{"type": string(t)} }
	switch p := m.GetIndexParams().(type) {
	case *qdrant.PayloadIndexParams_KeywordIndexParams:
		return settings(p.KeywordIndexParams, named(api.FieldKeyword))
	case *qdrant.PayloadIndexParams_IntegerIndexParams:
		return settings(p.IntegerIndexParams, named(api.FieldInteger))
	case *qdrant.PayloadIndexParams_FloatIndexParams:
		return settings(p.FloatIndexParams, named(api.FieldFloat))
	case *qdrant.PayloadIndexParams_GeoIndexParams:
		return settings(p.GeoIndexParams, named(api.FieldGeo))
	case *qdrant.PayloadIndexParams_BoolIndexParams:
		return settings(p.BoolIndexParams, named(api.FieldBool))
	case *qdrant.PayloadIndexParams_DatetimeIndexParams:
		return settings(p.DatetimeIndexParams, named(api.FieldDatetime))
	case *qdrant.PayloadIndexParams_UuidIndexParams:
		return settings(p.UuidIndexParams, named(api.FieldUUID))
	case *qdrant.PayloadIndexParams_TextIndexParams:
		text := named(api.FieldText)
		text["tokenizer"] = tokenizers.given(p.TextIndexParams.GetTokenizer())
		if stemmer := p.TextIndexParams.GetStemmer(); stemmer != nil {
			text["stemmer"] = values{"type": "snowball", "language": stemmer.GetSnowball().GetLanguage()}
		}
		return settings(p.TextIndexParams, text)
	}
	return nil, missing("field_index_params")
}

// schemaInfo describes an existing payload index.
func schemaInfo(f *api.FieldInfo) (*qdrant.PayloadSchemaInfo, error) {
	have := uint64(f.Points)
	out := &qdrant.PayloadSchemaInfo{DataType: schemaTypes[string(f.Type)], Points: &have}
	if len(f.Params) == 0 {
		return out, nil
	}
	var err error
	out.Params, err = indexParams(f.Type, f.Params)
	return out, err
}

func indexParams(t api.FieldType, raw json.RawMessage) (*qdrant.PayloadIndexParams, error) {
	out := &qdrant.PayloadIndexParams{}
	var err error
	switch t {
	case api.FieldKeyword:
		p := &qdrant.PayloadIndexParams_KeywordIndexParams{}
		p.KeywordIndexParams, err = told[qdrant.KeywordIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldInteger:
		p := &qdrant.PayloadIndexParams_IntegerIndexParams{}
		p.IntegerIndexParams, err = told[qdrant.IntegerIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldFloat:
		p := &qdrant.PayloadIndexParams_FloatIndexParams{}
		p.FloatIndexParams, err = told[qdrant.FloatIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldGeo:
		p := &qdrant.PayloadIndexParams_GeoIndexParams{}
		p.GeoIndexParams, err = told[qdrant.GeoIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldBool:
		p := &qdrant.PayloadIndexParams_BoolIndexParams{}
		p.BoolIndexParams, err = told[qdrant.BoolIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldDatetime:
		p := &qdrant.PayloadIndexParams_DatetimeIndexParams{}
		p.DatetimeIndexParams, err = told[qdrant.DatetimeIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldUUID:
		p := &qdrant.PayloadIndexParams_UuidIndexParams{}
		p.UuidIndexParams, err = told[qdrant.UuidIndexParams](raw, nil)
		out.IndexParams = p
	case api.FieldText:
		p := &qdrant.PayloadIndexParams_TextIndexParams{}
		p.TextIndexParams, err = textIndexParams(raw)
		out.IndexParams = p
	}
	return out, err
}

func textIndexParams(raw json.RawMessage) (*qdrant.TextIndexParams, error) {
	out, err := told[qdrant.TextIndexParams](raw, values{"tokenizer": nil, "stemmer": nil, "stopwords": nil})
	if err != nil {
		return nil, err
	}
	var p struct {
		Tokenizer string          `json:"tokenizer"`
		Stopwords json.RawMessage `json:"stopwords"`
		Stemmer   *struct {
			Language string `json:"language"`
		} `json:"stemmer"`
	}
	if err := json.Unmarshal(raw, &p); err != nil {
		return nil, err
	}
	out.Tokenizer = tokenizers[p.Tokenizer]
	if p.Stemmer != nil && p.Stemmer.Language != "" {
		out.Stemmer = &qdrant.StemmingAlgorithm{StemmingParams: &qdrant.StemmingAlgorithm_Snowball{
			Snowball: &qdrant.SnowballParams{Language: p.Stemmer.Language}}}
	}
	if len(p.Stopwords) == 0 {
		return out, nil
	}
	out.Stopwords = &qdrant.StopwordsSet{}
	var language string
	if json.Unmarshal(p.Stopwords, &language) == nil { // a single language may be a plain string
		out.Stopwords.Languages = []string{language}
		return out, nil
	}
	return out, json.Unmarshal(p.Stopwords, out.Stopwords)
}
