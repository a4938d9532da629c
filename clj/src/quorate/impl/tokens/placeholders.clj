(ns quorate.impl.tokens.placeholders
  "Recognizes a variable that nothing has expanded. As a token, it would be a secret that everybody can guess.")

(set! *warn-on-reflection* true)

(defn placeholder?
  "Whether `x` is a string such as `$NAME`, `${NAME}`, `$(NAME)` or `{{NAME}}`, and nothing else."
  [x]
  (and (string? x) (some? (re-matches #"\$(?:[A-Za-z_]\w*|\{[^{}]*\}|\([^()]*\))|\$?\{\{[^{}]*\}\}" x))))
