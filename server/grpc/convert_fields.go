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
		keyword := named(api.FieldKeyword)
		if p.KeywordIndexParams.GetPrefix() != nil {
			keyword["prefix"] = true
		}
		return settings(p.KeywordIndexParams, keyword)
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
		if stemmer := p.TextIndexParams.GetStemmer(); stemmer.GetDisabled() != nil {
			text["stemmer"] = values{"type": "none"}
		} else if stemmer != nil {
			text["stemmer"] = values{"type": "snowball", "language": stemmer.GetSnowball().GetLanguage()}
		}
		more, err := newer[newerTextIndexParams](p.TextIndexParams)
		if err != nil {
			return nil, err
		}
		if more.Scoring != nil && more.Scoring.Type == nil {
			text["scoring"] = values{"type": "bm25"}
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
		p.KeywordIndexParams, err = keywordIndexParams(raw)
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

func keywordIndexParams(raw json.RawMessage) (*qdrant.KeywordIndexParams, error) {
	var p struct{ Prefix bool }
	if err := json.Unmarshal(raw, &p); err != nil {
		return nil, err
	}
	apart := values{"prefix": nil}
	if p.Prefix {
		apart["prefix"] = values{}
	}
	return told[qdrant.KeywordIndexParams](raw, apart)
}

func textIndexParams(raw json.RawMessage) (*qdrant.TextIndexParams, error) {
	var p struct {
		Stopwords json.RawMessage `json:"stopwords"`
		Scoring   any             `json:"scoring"` // true, false or an object
		Stemmer   *struct {
			Type     string `json:"type"`
			Language string `json:"language"`
		} `json:"stemmer"`
	}
	if err := json.Unmarshal(raw, &p); err != nil {
		return nil, err
	}
	apart := values{"stemmer": nil, "stopwords": nil, "scoring": nil}
	if p.Scoring != nil && p.Scoring != false {
		apart["scoring"] = values{} // the only type is the default
	}
	out, err := told[qdrant.TextIndexParams](raw, apart)
	if err != nil {
		return nil, err
	}
	if p.Stemmer != nil && p.Stemmer.Type == "none" {
		out.Stemmer = &qdrant.StemmingAlgorithm{StemmingParams: &qdrant.StemmingAlgorithm_Disabled{
			Disabled: &qdrant.DisabledStemmer{}}}
	} else if p.Stemmer != nil {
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
