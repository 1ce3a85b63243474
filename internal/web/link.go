package web

import "net/http"

// PageOnlyHeader marks the requests of a proxy that forwards no other route than the status page's.
const PageOnlyHeader = "Quorate-Page-Only"

// Linked allows cross-site navigation to the page at path, such as a link in a chat, a ticket or an alert, which next
// would reject. The linking site cannot read the window that opens. It could read a frame or the response to a script,
// so such requests go to next unchanged.
func Linked(path string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		navigates := r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
		if r.Method == http.MethodGet && r.URL.Path == path && navigates {
			r = r.Clone(r.Context())
			r.Header.Del("Sec-Fetch-Site")
		}
		next.ServeHTTP(w, r)
	})
}
