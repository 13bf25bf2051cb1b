package grpcserver

import (
	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// This file declares what API level 1.21 has and the package qdrant lacks. When a release of that
// package defines a field, TestExtensions fails until the field is deleted here.
//
// Every field is a pointer or a slice, and nil means absent. The functions settings and told
// convert the fields that have a JSON name.

// extensions has the struct with the newer fields of each message.
var extensions = map[protoreflect.FullName]extension{
	"qdrant.Match":                     &newerMatch{},
	"qdrant.SearchParams":              &newerSearchParams{},
	"qdrant.Expression":                &newerExpression{},
	"qdrant.Query":                     &newerQuery{},
	"qdrant.QueryPoints":               &newerQueryPoints{},
	"qdrant.QueryBatchPoints":          &newerQueryBatchPoints{},
	"qdrant.ScoredPoint":               &newerScoredPoint{},
	"qdrant.BatchResult":               &newerBatchResult{},
	"qdrant.HnswConfigDiff":            &newerHnswConfigDiff{},
	"qdrant.StrictModeConfig":          &newerStrictModeConfig{},
	"qdrant.CreateCollection":          &newerCreateCollection{},
	"qdrant.UpdateCollection":          &newerUpdateCollection{},
	"qdrant.CollectionParams":          &newerCollectionParams{},
	"qdrant.CollectionParamsDiff":      &newerCollectionParamsDiff{},
	"qdrant.CollectionConfig":          &newerCollectionConfig{},
	"qdrant.CollectionInfo":            &newerCollectionInfo{},
	"qdrant.KeywordIndexParams":        &newerKeywordIndexParams{},
	"qdrant.IntegerIndexParams":        &newerIntegerIndexParams{},
	"qdrant.FloatIndexParams":          &newerFloatIndexParams{},
	"qdrant.GeoIndexParams":            &newerGeoIndexParams{},
	"qdrant.BoolIndexParams":           &newerBoolIndexParams{},
	"qdrant.DatetimeIndexParams":       &newerDatetimeIndexParams{},
	"qdrant.UuidIndexParams":           &newerUUIDIndexParams{},
	"qdrant.TextIndexParams":           &newerTextIndexParams{},
	"qdrant.CreateFullSnapshotRequest": &newerCreateFullSnapshotRequest{},
	"qdrant.DeleteFullSnapshotRequest": &newerDeleteFullSnapshotRequest{},
	"qdrant.CreateSnapshotRequest":     &newerCreateSnapshotRequest{},
	"qdrant.DeleteSnapshotRequest":     &newerDeleteSnapshotRequest{},
}

// The newer values of enums.
const (
	datatypeTurbo8  qdrant.Datatype          = 5
	datatypeTurbo16 qdrant.Datatype          = 6
	turboBits8      qdrant.TurboQuantBitSize = 4
	tokenizerCode   qdrant.TokenizerType     = 5
)

// lastValues has the highest value of each enum with newer values.
var lastValues = map[protoreflect.FullName]protoreflect.EnumNumber{
	"qdrant.Datatype":          datatypeTurbo16.Number(),
	"qdrant.TurboQuantBitSize": turboBits8.Number(),
	"qdrant.TokenizerType":     tokenizerCode.Number(),
}

// newerMatch extends qdrant.Match.
type newerMatch struct {
	tagged
	Substring *string `protobuf:"bytes,12,opt,name=substring"`
}

// newerSearchParams extends qdrant.SearchParams.
type newerSearchParams struct {
	tagged
	MaxSparseDims *uint64 `protobuf:"varint,7,opt,name=max_sparse_dims"`
}

// newerExpression extends qdrant.Expression.
type newerExpression struct {
	tagged
	Acosh *qdrant.Expression `protobuf:"bytes,20,opt,name=acosh"`
	Max   *operandsMessage   `protobuf:"bytes,21,opt,name=max"`
	Min   *operandsMessage   `protobuf:"bytes,22,opt,name=min"`
}

// operandsMessage is a MaxExpression or a MinExpression.
type operandsMessage struct {
	Operands []*qdrant.Expression `protobuf:"bytes,1,rep,name=operands"`
}

// newerQuery extends qdrant.Query.
type newerQuery struct {
	tagged
	Text *textQueryMessage `protobuf:"bytes,12,opt,name=text"`
	DBSF *dbsfMessage      `protobuf:"bytes,13,opt,name=dbsf"`
}

// textQueryMessage is a TextQuery.
type textQueryMessage struct {
	Query *string      `protobuf:"bytes,1,opt,name=query"`
	BM25  *bm25Message `protobuf:"bytes,2,opt,name=bm25"`
}

// bm25Message is a Bm25Params.
type bm25Message struct {
	K *float32 `protobuf:"fixed32,1,opt,name=k"`
	B *float32 `protobuf:"fixed32,2,opt,name=b"`
}

// dbsfMessage is a Dbsf.
type dbsfMessage struct {
	Weights []float32 `protobuf:"fixed32,1,rep,packed,name=weights"`
}

// newerQueryPoints extends qdrant.QueryPoints.
type newerQueryPoints struct {
	tagged
	WithPrefetchScores *enableMessage `protobuf:"bytes,16,opt,name=with_prefetch_scores"`
}

// enableMessage is a WithPrefetchScoresSelector.
type enableMessage struct {
	Enable *bool `protobuf:"varint,1,opt,name=enable"`
}

// newerQueryBatchPoints extends qdrant.QueryBatchPoints.
type newerQueryBatchPoints struct {
	tagged
	OnError *batchErrorMode `protobuf:"varint,5,opt,name=on_error"`
}

// batchErrorMode is a BatchErrorMode.
type batchErrorMode int32

const (
	failBatch batchErrorMode = iota
	failQuery
)

// newerScoredPoint extends qdrant.ScoredPoint.
type newerScoredPoint struct {
	tagged
	Prefetch []*prefetchMessage `protobuf:"bytes,9,rep,name=prefetch"`
}

// prefetchMessage is a PrefetchResult. At most one of Score and Unscored is set.
type prefetchMessage struct {
	Score    *float32           `protobuf:"fixed32,1,opt,name=score"`
	Prefetch []*prefetchMessage `protobuf:"bytes,2,rep,name=prefetch"`
	Unscored *emptypb.Empty     `protobuf:"bytes,3,opt,name=unscored"`
}

// newerBatchResult extends qdrant.BatchResult.
type newerBatchResult struct {
	tagged
	Error *batchErrorMessage `protobuf:"bytes,2,opt,name=error"`
}

// batchErrorMessage is a QueryBatchError.
type batchErrorMessage struct {
	Code    *batchErrorCode `protobuf:"varint,1,opt,name=code"`
	Message *string         `protobuf:"bytes,2,opt,name=message"`
	PointID *qdrant.PointId `protobuf:"bytes,3,opt,name=point_id"`
}

// batchErrorCode is a QueryBatchErrorCode.
type batchErrorCode int32

const (
	batchOther batchErrorCode = iota
	batchPointNotFound
	batchNotFound
	batchBadRequest
)

// newerHnswConfigDiff extends qdrant.HnswConfigDiff.
type newerHnswConfigDiff struct {
	tagged
	Algorithm *indexingAlgorithm `protobuf:"varint,9,opt,name=indexing_algorithm" json:"indexing_algorithm,omitempty"`
	Effort    *indexingEffort    `protobuf:"varint,10,opt,name=indexing_effort" json:"indexing_effort,omitempty"`
}

// newerStrictModeConfig extends qdrant.StrictModeConfig.
type newerStrictModeConfig struct {
	tagged
	RequireTenantFilter *bool `protobuf:"varint,23,opt,name=require_tenant_filter" json:"require_tenant_filter,omitempty"`
}

// newerCreateCollection extends qdrant.CreateCollection.
type newerCreateCollection struct {
	tagged
	IDTracker *idTrackerMessage  `protobuf:"bytes,20,opt,name=id_tracker"`
	Rescoring *rescoringStrategy `protobuf:"varint,21,opt,name=rescoring_strategy"`
}

// newerUpdateCollection extends qdrant.UpdateCollection.
type newerUpdateCollection struct {
	tagged
	Rescoring *rescoringStrategy `protobuf:"varint,11,opt,name=rescoring_strategy"`
}

// newerCollectionParams extends qdrant.CollectionParams.
type newerCollectionParams struct {
	tagged
	IDTracker *idTrackerMessage `protobuf:"bytes,13,opt,name=id_tracker"`
}

// newerCollectionParamsDiff extends qdrant.CollectionParamsDiff.
type newerCollectionParamsDiff struct {
	tagged
	IDTracker *idTrackerMessage `protobuf:"bytes,7,opt,name=id_tracker"`
}

// newerCollectionConfig extends qdrant.CollectionConfig.
type newerCollectionConfig struct {
	tagged
	Rescoring *rescoringStrategy `protobuf:"varint,8,opt,name=rescoring_strategy"`
}

// idTrackerMessage is an IdTrackerParams.
type idTrackerMessage struct {
	Memory *qdrant.Memory `protobuf:"varint,1,opt,name=memory,enum=qdrant.Memory"`
}

// newerCollectionInfo extends qdrant.CollectionInfo.
type newerCollectionInfo struct {
	tagged
	CreatedAt *timestamppb.Timestamp `protobuf:"bytes,13,opt,name=created_at"`
}

// newerKeywordIndexParams extends qdrant.KeywordIndexParams.
type newerKeywordIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,6,opt,name=nested" json:"nested,omitempty"`
}

// newerIntegerIndexParams extends qdrant.IntegerIndexParams.
type newerIntegerIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,7,opt,name=nested" json:"nested,omitempty"`
}

// newerFloatIndexParams extends qdrant.FloatIndexParams.
type newerFloatIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,5,opt,name=nested" json:"nested,omitempty"`
}

// newerGeoIndexParams extends qdrant.GeoIndexParams.
type newerGeoIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,4,opt,name=nested" json:"nested,omitempty"`
}

// newerBoolIndexParams extends qdrant.BoolIndexParams.
type newerBoolIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,4,opt,name=nested" json:"nested,omitempty"`
}

// newerDatetimeIndexParams extends qdrant.DatetimeIndexParams.
type newerDatetimeIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,5,opt,name=nested" json:"nested,omitempty"`
}

// newerUUIDIndexParams extends qdrant.UuidIndexParams.
type newerUUIDIndexParams struct {
	tagged
	Nested *string `protobuf:"bytes,5,opt,name=nested" json:"nested,omitempty"`
}

// newerTextIndexParams extends qdrant.TextIndexParams.
type newerTextIndexParams struct {
	tagged
	Scoring *scoringMessage `protobuf:"bytes,12,opt,name=scoring" json:"scoring,omitempty"`
	Nested  *string         `protobuf:"bytes,13,opt,name=nested" json:"nested,omitempty"`
}

// scoringMessage is a TextScoringParams. Clients omit Type if it is bm25.
type scoringMessage struct {
	Type *scoringType `protobuf:"varint,1,opt,name=type" json:"type,omitempty"`
}

// indexingAlgorithm is the enum IndexingAlgorithm.
type indexingAlgorithm int32

var indexingAlgorithms = names[indexingAlgorithm]{"auto": 1, "hnsw": 2}

// MarshalText implements encoding.TextMarshaler.
func (e indexingAlgorithm) MarshalText() ([]byte, error) { return indexingAlgorithms.marshal(e) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (e *indexingAlgorithm) UnmarshalText(name []byte) error {
	return indexingAlgorithms.unmarshal(name, e)
}

// indexingEffort is the enum IndexingEffort.
type indexingEffort int32

var indexingEfforts = names[indexingEffort]{"low": 1, "medium": 2, "high": 3, "xhigh": 4}

// MarshalText implements encoding.TextMarshaler.
func (e indexingEffort) MarshalText() ([]byte, error) { return indexingEfforts.marshal(e) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (e *indexingEffort) UnmarshalText(name []byte) error { return indexingEfforts.unmarshal(name, e) }

// rescoringStrategy is the enum RescoringStrategy.
type rescoringStrategy int32

var rescoringStrategies = names[rescoringStrategy]{"auto": 0, "by_segment": 1, "by_shard": 2}

// MarshalText implements encoding.TextMarshaler.
func (e rescoringStrategy) MarshalText() ([]byte, error) { return rescoringStrategies.marshal(e) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (e *rescoringStrategy) UnmarshalText(name []byte) error {
	return rescoringStrategies.unmarshal(name, e)
}

// scoringType is the enum TextScoringType.
type scoringType int32

var scoringTypes = names[scoringType]{"bm25": 0}

// MarshalText implements encoding.TextMarshaler.
func (e scoringType) MarshalText() ([]byte, error) { return scoringTypes.marshal(e) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (e *scoringType) UnmarshalText(name []byte) error { return scoringTypes.unmarshal(name, e) }

// newerCreateFullSnapshotRequest extends qdrant.CreateFullSnapshotRequest.
type newerCreateFullSnapshotRequest struct {
	tagged
	Wait *bool `protobuf:"varint,1,opt,name=wait"`
}

// newerDeleteFullSnapshotRequest extends qdrant.DeleteFullSnapshotRequest.
type newerDeleteFullSnapshotRequest struct {
	tagged
	Wait *bool `protobuf:"varint,2,opt,name=wait"`
}

// newerCreateSnapshotRequest extends qdrant.CreateSnapshotRequest.
type newerCreateSnapshotRequest struct {
	tagged
	Wait *bool `protobuf:"varint,2,opt,name=wait"`
}

// newerDeleteSnapshotRequest extends qdrant.DeleteSnapshotRequest.
type newerDeleteSnapshotRequest struct {
	tagged
	Wait *bool `protobuf:"varint,3,opt,name=wait"`
}
