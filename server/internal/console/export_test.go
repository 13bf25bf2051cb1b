package console

// Answers are the titles of the sections that answer the questions of a Content.
var Answers = func() (titles []string) {
	for _, q := range questions {
		titles = append(titles, q.title)
	}
	return titles
}()
