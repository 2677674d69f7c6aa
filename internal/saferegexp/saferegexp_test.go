package saferegexp

import (
	"errors"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// Envoy's limit refused ordinary routes: https://github.com/envoyproxy/gateway/issues/2543, https://github.com/kumahq/kuma/issues/2103
func TestCheckAcceptsRealExpressions(t *testing.T) {
	for _, expr := range []string{
		`^/v2/orders/[0-9a-f-]{36}/items/\w{64}$`, `/files/[\w.-]{0,255}/[\w.-]{0,255}/[\w.-]{0,255}`, `/app(/|$)(.*)`, `/.{1,1000}`,
		`/wiki/[\pL\pN_-]{1,200}`, `/[а-яА-ЯёЁ]+/[\x{4e00}-\x{9fa5}]+`, "/(" + strings.Repeat("some-landing-page|", 400) + "x)/?", "",
	} {
		if err := Check(expr); err != nil {
			t.Errorf("%.60s: %v", expr, err)
		}
	}
}

func TestCheckRefusesLargeExpressions(t *testing.T) {
	for name, expr := range map[string]string{
		"long":            strings.Repeat("a", MaxSize+1),
		"repeated":        "(abcdefghijkl){1000}",
		"optional":        strings.Repeat("a{0,1000}", 6),
		"Unicode classes": strings.Repeat(`\pL`, 50),
		"folded ranges":   "(?i)" + strings.Repeat(`[B-\x{1e900}]`, 3),
		"groups":          strings.Repeat("(a)", maxGroups+1),
		"nested":          strings.Repeat("(?:a", 200) + strings.Repeat(")*", 200),
	} {
		if err := Check(expr); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBudgetBoundsNumberAndSize(t *testing.T) {
	for expr, want := range map[string]int{"a": 500, "a{999}": 10, `\pL{900}`: 8, "(": 500} {
		budget, parsed := Budget{Size: 10_000}, 0
		for parsed < 1000 && !errors.Is(budget.Spend(expr), ErrTooLarge) {
			parsed++
		}
		if parsed != want {
			t.Errorf("%s fits %d times, want %d", expr, parsed, want)
		}
	}
}

func TestMustCompileAllocatesLittle(t *testing.T) {
	var alternatives []string
	for r := 'Ā'; len(alternatives) < 300; r += 2 {
		alternatives = append(alternatives, string(r)+"x")
	}
	for _, expr := range []string{`\pL{900}`, `^\pL{900}`, "(?:" + strings.Join(alternatives, "|") + ")*", strings.Repeat("a{0,1000}", 4)} {
		for _, mode := range []Mode{0, Whole, Whole | Loose} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			if err := Check(expr); err != nil {
				t.Fatal(err)
			}
			MustCompile(expr, mode)
			runtime.ReadMemStats(&after)
			if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 300*MaxSize {
				t.Errorf("%.30s in mode %d allocates %d KiB", expr, mode, allocated>>10)
			}
		}
	}
}

func TestMustCompileMatchesLikeRegexp(t *testing.T) {
	parts := rapid.SampledFrom([]string{"a", "B", "/", ".", "*", "?", "|", "^", "$", "(", ")", "(?i)", "[a-c]", "{2}", `\Q`, `\E`, `\`})
	rapid.Check(t, func(t *rapid.T) {
		expr := strings.Join(rapid.SliceOfN(parts, 0, 8).Draw(t, "expression"), "")
		text := rapid.StringMatching(`[aAbB/]{0,4}`).Draw(t, "text")
		plain, err := regexp.Compile(expr)
		if checked := Check(expr); (err == nil) != (checked == nil) {
			t.Fatalf("regexp says %v, Check %v", err, checked)
		}
		if err != nil {
			return
		}
		if got, want := MustCompile(expr, 0).FindStringSubmatchIndex(text), plain.FindStringSubmatchIndex(text); !slices.Equal(got, want) {
			t.Errorf("found %v, want %v", got, want)
		}
		plain.Longest()
		whole := slices.Equal(plain.FindStringIndex(text), []int{0, len(text)})
		if MustCompile(expr, Whole).MatchString(text) != whole {
			t.Errorf("as a whole, want %v", whole)
		}
		MustCompile(expr, Whole|Loose)
	})
}
