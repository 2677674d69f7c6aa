package nginx

import (
	"regexp"
	"strings"
)

// restricting matches the beginning of an nginx statement that restricts access. auth_request_set is among them: without it, the header that it fills
// would be the client's own.
var restricting = regexp.MustCompile(`^(` + strings.Join([]string{
	`allow`, `deny`, `satisfy`, `internal`, `auth_\w+`, `access_by_lua\w*`, `limit_req`, `limit_conn`, `limit_except`, `valid_referers`,
	`secure_link\w*`, `ssl_verify_client`, `js_access`, `modsecurity\w*`, `return 4\d\d`,
}, "|") + `)(?: |$)`)

// modSecurity matches a line of a ModSecurity configuration that defines or loads rules.
var modSecurity = regexp.MustCompile(`(?m)^\s*(SecRuleEngine|SecRule|SecAction|Include)\b`)

// restrictingDirective returns the first directive of a snippet that restricts access, or "".
func restrictingDirective(annotation, snippet string) string {
	if annotation == "modsecurity-snippet" {
		if found := modSecurity.FindStringSubmatch(snippet); found != nil {
			return found[1]
		}
		return ""
	}
	if strings.Contains(snippet, "_by_lua") && strings.Contains(snippet, "ngx.exit") {
		return "ngx.exit"
	}
	directive := ""
	inspect := func(words []string) {
		if directive == "" && len(words) > 0 {
			if found := restricting.FindStringSubmatch(strings.Join(words, " ")); found != nil {
				directive = found[1]
			}
		}
	}
	if balanced := statements(snippet, inspect); !balanced { // the rest of the snippet would hide in the string
		directive = ""
		statements(strings.NewReplacer(`"`, "", "'", "").Replace(snippet), inspect)
	}
	return directive
}

// statements splits nginx configuration into statements, without quotes and comments, and passes the first two words of each to visit. It
// returns false if a quote is left open.
func statements(text string, visit func(words []string)) (balanced bool) {
	words := make([]string, 0, 2)
	add := func(word string) {
		if len(words) < cap(words) {
			words = append(words, word)
		}
	}
	for text = strings.TrimSpace(text); text != ""; text = strings.TrimSpace(text) {
		switch text[0] {
		case '#':
			_, text, _ = strings.Cut(text, "\n")
		case ';', '{', '}':
			visit(words)
			words = words[:0]
			text = text[1:]
		case '"', '\'':
			end := endOfWord(text[1:], text[:1]) + 1
			if end == len(text) {
				return false
			}
			add(text[1:end])
			text = text[end+1:]
		default:
			end := endOfWord(text, " \t\r\n;{")
			add(text[:end])
			text = text[end:]
		}
	}
	visit(words)
	return true
}

// endOfWord is the index of the first unescaped delimiter, or the length of the text. The brace of ${variable} is not a delimiter.
func endOfWord(text, delimiters string) int {
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' || strings.HasPrefix(text[i:], "${") {
			i++
		} else if strings.IndexByte(delimiters, text[i]) >= 0 {
			return i
		}
	}
	return len(text)
}
