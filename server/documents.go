package server

import (
	"log/slog"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
)

// documentsAPI serves the routes for documents.
type documentsAPI struct {
	documents backend.Documents
	converter Converter // nil: see Options.Converter
	cluster   Forwarder // nil: standalone
	log       *slog.Logger
}

func (a *documentsAPI) routes() []route {
	store := byLeader(a.cluster, takes(rest.ReadOwn[rest.Documents], a.storeDocuments))
	return []route{
		{"PUT", "/collections/{name}/documents", permissionWrite, scopeTenant, store},
		{"PUT", "/collections/{name}" + filePath, permissionWrite, scopeTenant, a.uploading(store)},
		{"POST", "/collections/{name}/documents/search", permissionRead, scopeTenant, takes(rest.ReadOwn[api.DocumentQuery], a.searchDocuments)},
		{"POST", "/collections/{name}/documents/read", permissionRead, scopeTenant, takes(rest.ReadOwn[api.DocumentRange], a.readDocument)},
		{"POST", "/collections/{name}/documents/list", permissionRead, scopeTenant, takes(rest.ReadOwn[api.DocumentList], a.listDocuments)},
		{"POST", "/collections/{name}/documents/delete", permissionWrite, scopeTenant, byLeader(a.cluster, takes(rest.ReadOwn[rest.DocumentNames], a.deleteDocuments))},
	}
}

func (a *documentsAPI) storeDocuments(r *request, body rest.Documents) error {
	create, err := r.params.boolean("create")
	if err != nil {
		return err
	}
	args := r.http.QueryArgs()
	results, err := a.documents.StoreDocuments(r.ctx, r.collection, body.Documents, api.DocumentOptions{
		NoWait: string(args.Peek("wait")) == "false", NoCreate: args.Has("create") && !create || !r.caller.MayCreate(r.collection)})
	return r.reply(map[string]any{"documents": results}, err)
}

func (a *documentsAPI) searchDocuments(r *request, q api.DocumentQuery) error {
	return r.reply(a.documents.SearchDocuments(r.ctx, r.collection, q))
}

func (a *documentsAPI) readDocument(r *request, part api.DocumentRange) error {
	return r.reply(a.documents.ReadDocument(r.ctx, r.collection, part))
}

func (a *documentsAPI) listDocuments(r *request, l api.DocumentList) error {
	page, err := a.documents.ListDocuments(r.ctx, r.collection, l)
	return r.reply(rest.DocumentPageOf(page), err)
}

// deleteDocuments deletes documents, and logs who has deleted how many.
func (a *documentsAPI) deleteDocuments(r *request, body rest.DocumentNames) error {
	deleted, err := a.documents.DeleteDocuments(r.ctx, r.collection, body.Names)
	if deleted > 0 {
		a.log.Info("documents deleted", "collection", r.collection, "credential", r.caller.Credential(),
			"subject", r.caller.Subject(), "deleted", deleted)
	}
	return r.reply(map[string]int{"deleted": deleted}, err)
}
