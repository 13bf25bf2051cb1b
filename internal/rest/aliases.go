package rest

import "github.com/vectord/vectord/api"

// Aliases is a list of aliases in a response.
type Aliases struct {
	Aliases []api.Alias `json:"aliases"`
}

// aliasJSON is an alias in a request or a response.
type aliasJSON struct {
	Name       string `json:"alias_name"`
	Collection string `json:"collection_name"`
}

func aliasOf(a api.Alias) aliasJSON { return aliasJSON(a) }

func (a *aliasJSON) alias() (api.Alias, error) { return api.Alias(*a), nil }

// aliasActionsJSON is the body of POST /collections/aliases.
type aliasActionsJSON struct {
	Actions *list[aliasActionJSON] `json:"actions"`
}

type aliasActionJSON struct {
	Create *aliasJSON       `json:"create_alias,omitzero"`
	Delete *aliasDeleteJSON `json:"delete_alias,omitzero"`
	Rename *aliasRenameJSON `json:"rename_alias,omitzero"`
}

type aliasDeleteJSON struct {
	Alias string `json:"alias_name"`
}

type aliasRenameJSON struct {
	Old string `json:"old_alias_name"`
	New string `json:"new_alias_name"`
}

// AliasActionsOf returns the body that ReadAliases reads.
func AliasActionsOf(actions []api.AliasAction) any {
	all := make(list[aliasActionJSON], len(actions))
	for i, a := range actions {
		all[i] = aliasActionJSON{Create: (*aliasJSON)(a.Create), Rename: (*aliasRenameJSON)(a.Rename)}
		if a.Delete != "" {
			all[i].Delete = &aliasDeleteJSON{a.Delete}
		}
	}
	return aliasActionsJSON{&all}
}

// ReadAliases reads the body of POST /collections/aliases.
func ReadAliases(body []byte) ([]api.AliasAction, error) {
	var b aliasActionsJSON
	if err := decode(body, &b); err != nil {
		return nil, err
	}
	if b.Actions == nil {
		return nil, missing("actions")
	}
	actions := make([]api.AliasAction, len(*b.Actions))
	for i, a := range *b.Actions {
		set := 0
		var names []string
		if a.Create != nil {
			actions[i].Create = (*api.Alias)(a.Create)
			names = append(names, a.Create.Name, a.Create.Collection)
			set++
		}
		if a.Delete != nil {
			actions[i].Delete = a.Delete.Alias
			names = append(names, a.Delete.Alias)
			set++
		}
		if a.Rename != nil {
			actions[i].Rename = (*api.AliasRename)(a.Rename)
			names = append(names, a.Rename.Old, a.Rename.New)
			set++
		}
		if set != 1 {
			return nil, InBody(api.Errorf(api.KindInvalid,
				"actions[%d]: exactly one of create_alias, delete_alias, rename_alias must be given, got %d", i, set))
		}
		for _, name := range names {
			if err := api.CheckCollectionName(name); err != nil {
				return nil, api.Errorf(api.KindOf(err), "actions[%d]: %v", i, err)
			}
		}
	}
	return actions, nil
}
