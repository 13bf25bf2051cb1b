package grpcserver

import (
	"time"

	"github.com/vectord/vectord/internal/auth"
)

// rule says which permission a method needs, and whether the caller needs it for the server or for
// a collection. ScopeCollection means the collection that the message names. If the message also
// names other collections, the method calls call.authorize for each of them.
type rule struct {
	needs  auth.Permission
	scope  auth.Scope
	long   bool // may take longTimeout
	defers bool // may run with a reqctx.DeferredCheck
}

// longTimeout limits methods that may take longer than others.
const longTimeout = 6 * time.Hour

// rules has a row for every method of the four services. A method without a rule is refused to
// everyone.
var rules = map[string]rule{
	"qdrant.Qdrant/HealthCheck": {needs: auth.Open, scope: auth.ScopeServer},

	"qdrant.Collections/List":                         {needs: auth.Read, scope: auth.ScopeListed},
	"qdrant.Collections/Get":                          {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Collections/CollectionExists":             {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Collections/Create":                       {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Collections/Update":                       {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Collections/Delete":                       {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Collections/ListAliases":                  {needs: auth.Read, scope: auth.ScopeListed},
	"qdrant.Collections/ListCollectionAliases":        {needs: auth.Read, scope: auth.ScopeCollection},
	"qdrant.Collections/UpdateAliases":                {needs: auth.Manage, scope: auth.ScopeServer},
	"qdrant.Collections/CollectionClusterInfo":        {needs: auth.Read, scope: auth.ScopeCollection},
	"qdrant.Collections/UpdateCollectionClusterSetup": {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Collections/CreateShardKey":               {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Collections/DeleteShardKey":               {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Collections/ListShardKeys":                {needs: auth.Read, scope: auth.ScopeCollection},

	"qdrant.Points/Upsert":              {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/Delete":              {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/UpdateVectors":       {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/DeleteVectors":       {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/SetPayload":          {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/OverwritePayload":    {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/DeletePayload":       {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/ClearPayload":        {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/UpdateBatch":         {needs: auth.Write, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/CreateFieldIndex":    {needs: auth.Maintain, scope: auth.ScopeCollection},
	"qdrant.Points/DeleteFieldIndex":    {needs: auth.Maintain, scope: auth.ScopeCollection},
	"qdrant.Points/CreateVectorName":    {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Points/DeleteVectorName":    {needs: auth.Manage, scope: auth.ScopeCollection},
	"qdrant.Points/Get":                 {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Scroll":              {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Count":               {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Query":               {needs: auth.Read, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/QueryBatch":          {needs: auth.Read, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/QueryGroups":         {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Search":              {needs: auth.Read, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/SearchBatch":         {needs: auth.Read, scope: auth.ScopeTenant, defers: true},
	"qdrant.Points/SearchGroups":        {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Recommend":           {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/RecommendBatch":      {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/RecommendGroups":     {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Discover":            {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/DiscoverBatch":       {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/Facet":               {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/SearchMatrixPairs":   {needs: auth.Read, scope: auth.ScopeTenant},
	"qdrant.Points/SearchMatrixOffsets": {needs: auth.Read, scope: auth.ScopeTenant},

	"qdrant.Snapshots/List":       {needs: auth.Read, scope: auth.ScopeCollection},
	"qdrant.Snapshots/Create":     {needs: auth.Maintain, scope: auth.ScopeCollection, long: true},
	"qdrant.Snapshots/Delete":     {needs: auth.Maintain, scope: auth.ScopeCollection},
	"qdrant.Snapshots/ListFull":   {needs: auth.Manage, scope: auth.ScopeServer},
	"qdrant.Snapshots/CreateFull": {needs: auth.Manage, scope: auth.ScopeServer, long: true},
	"qdrant.Snapshots/DeleteFull": {needs: auth.Manage, scope: auth.ScopeServer},
}

// noSuchMethod is the rule for unknown methods. It requires some read permission, so that
// unauthenticated clients do not learn which methods exist.
var noSuchMethod = rule{needs: auth.Read, scope: auth.ScopeListed}
