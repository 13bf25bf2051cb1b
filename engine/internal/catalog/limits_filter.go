package catalog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/payload"
)

// This file has the limits on filters, and on the payload paths that requests read.

// ReadFilter checks the filter of a request that reads.
func (l Limits) ReadFilter(f *api.Filter) error {
	if l.mode == nil {
		return nil
	}
	return cmp.Or(l.checkTenant(f), l.checkFilter(f, l.reading()))
}

// GroupBy checks the payload path by which a query groups its hits.
func (l Limits) GroupBy(path string) error {
	if l.mode == nil {
		return nil
	}
	return l.reading().require(path, payloadindex.Need{Option: payloadindex.Lookup,
		Types: []api.FieldType{api.FieldKeyword, api.FieldUUID, api.FieldInteger, api.FieldBool}})
}

func (l Limits) checkFilter(f *api.Filter, rule indexRule) error {
	if err := rule.filter(f, ""); err != nil {
		return err
	}
	size, m := payload.SizeOf(f), l.mode
	if above(size.Tests, m.FilterMaxConditions) {
		return forbidden("filter_max_conditions", "Filter condition limit reached (%d > %d)", size.Tests, *m.FilterMaxConditions)
	}
	if n := max(size.ListMax, size.PolygonMax); above(n, m.ConditionMaxSize) {
		return forbidden("condition_max_size", "Condition size limit reached (%d > %d)", n, *m.ConditionMaxSize)
	}
	return nil
}

// formulaTypes has the types of index that serve each kind of expression with a payload path.
var formulaTypes = map[api.ExpressionKind][]api.FieldType{
	api.ExprValue:       {api.FieldInteger, api.FieldFloat},
	api.ExprTimeKey:     {api.FieldDatetime},
	api.ExprGeoDistance: {api.FieldGeo},
}

// checkExpression checks the payload paths and the conditions in an expression.
func (l Limits) checkExpression(e *api.Expression) error {
	if e.Key != "" {
		if err := l.reading().require(e.Key, payloadindex.Need{Types: formulaTypes[e.Kind]}); err != nil {
			return fmt.Errorf("%w (in a formula expression)", err)
		}
	}
	if e.Condition != nil {
		if err := l.checkFilter(&api.Filter{Must: []api.Condition{*e.Condition}}, l.reading()); err != nil {
			return fmt.Errorf("%w (in a formula expression)", err)
		}
	}

	for i := range e.Args {
		if err := l.checkExpression(&e.Args[i]); err != nil {
			return err
		}
	}
	return nil
}

// checkTenant returns an error if reads must name their tenants and the filter does not.
func (l Limits) checkTenant(f *api.Filter) error {
	if !enabled(l.mode.RequireTenantFilter) || l.ofTenant || f != nil && slices.ContainsFunc(f.Must, l.namesTenants) {
		return nil
	}
	var keys []string
	for _, index := range l.fields {
		if index.Has(payloadindex.Tenant) {
			keys = append(keys, index.Name)
		}
	}
	if keys == nil {
		return nil
	}
	return forbidden("require_tenant_filter", "filter.must needs a `match` with `value` or `any` on one of the tenant fields %q", keys)
}

// namesTenants reports whether a condition holds only for the points of tenants that it lists.
func (l Limits) namesTenants(c api.Condition) bool {
	f := c.Field
	if f == nil || f.Match == nil || f.Match.Value == nil && f.Match.Any == nil {
		return false
	}
	// A further test would let more points pass, because one test of a condition is enough.
	return *f == api.FieldCondition{Key: f.Key, Match: f.Match} && l.isTenant(f.Key)
}

// testsTenant reports whether any condition of a filter tests a tenant.
func (l Limits) testsTenant(f *api.Filter) bool {
	for _, list := range payload.Lists(f) {
		for i := range list {
			if c := &list[i]; c.Field != nil && l.isTenant(c.Field.Key) || l.testsTenant(c.Filter) {
				return true
			}
		}
	}
	return false
}

func (l Limits) isTenant(path string) bool {
	index, err := l.fields.On(path)
	return err == nil && index != nil && index.Has(payloadindex.Tenant)
}

// indexRule checks that payload paths have suitable indexes, if a setting requires that.
type indexRule struct {
	fields   payloadindex.Specs
	required bool
	setting  string
}

func (l Limits) reading() indexRule {
	return indexRule{l.fields, disabled(l.mode.UnindexedFilteringRetrieve), "unindexed_filtering_retrieve"}
}

func (l Limits) writing() indexRule {
	return indexRule{l.fields, disabled(l.mode.UnindexedFilteringUpdate), "unindexed_filtering_update"}
}

// filter checks all conditions of a filter. scope is the path prefix from the enclosing nested
// conditions.
func (r indexRule) filter(f *api.Filter, scope string) error {
	for _, list := range payload.Lists(f) {
		for i := range list {
			if err := r.condition(&list[i], scope); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r indexRule) condition(c *api.Condition, scope string) error {
	switch {
	case !r.required:
	case c.Filter != nil:
		return r.filter(c.Filter, scope)
	case c.Nested != nil:
		return r.filter(c.Nested.Filter, scope+strings.TrimSuffix(c.Nested.Key, "[]")+"[].")
	case c.IsEmpty != "" || c.IsNull != "":
		return r.require(scope+cmp.Or(c.IsEmpty, c.IsNull), payloadindex.Need{})
	case c.Field != nil:
		if need, ok := payloadindex.Suitable(c.Field); ok {
			return r.require(scope+c.Field.Key, need)
		}
	}
	return nil
}

// require returns an error if the rule requires indexes and the path lacks a suitable one.
func (r indexRule) require(path string, need payloadindex.Need) error {
	if !r.required {
		return nil
	}
	index, err := r.fields.On(path, need.Types...)
	if err != nil || index != nil && index.Has(need.Option) {
		return err
	}
	option := ""
	if index != nil {
		option = fmt.Sprintf(" with %q: true", need.Option)
	}
	return api.Errorf(api.KindLimited,
		"Index required but not found for %q%s. Help: Create an index%s, because the collection's %s is false",
		path, need.DescribeTypes(), option, r.setting)
}
