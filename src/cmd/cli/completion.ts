/**
 * `cairn completion bash|zsh|fish`: prints the completion script for a shell. Common stubs evaluate
 * the typed words, so Tab after `$(touch x)` runs it. These scripts pass each word to
 * `cairn complete` unexpanded and insert its answer literally. They expand only a leading `~/` of
 * the program's own path.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { command } from "./spec.ts";

const BASH = `# bash completion for cairn: source <(cairn completion bash)
_cairn() {
  local line directive=:4 program=\${COMP_WORDS[0]}
  if [[ $program == '~/'* ]]; then program=$HOME/\${program:2}; fi
  COMPREPLY=()
  while IFS= read -r line; do
    case $line in
      :*) directive=$line ;;
      *) COMPREPLY+=("\${line%%$'\\t'*}") ;;
    esac
  done < <(command -- "$program" complete -- "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
  if [[ $directive == :0 ]]; then compopt -o default; fi
}
complete -F _cairn cairn
`;

const ZSH = `#compdef cairn
# zsh completion for cairn: source <(cairn completion zsh), or save it as _cairn on your fpath
_cairn() {
  local line directive=:4 program=\${(Q)words[1]}
  local -a values shown
  if [[ $program == '~/'* ]]; then program=$HOME/\${program:2}; fi
  while IFS= read -r line; do
    case $line in
      :*) directive=$line ;;
      *) values+=("\${line%%$'\\t'*}"); shown+=("\${line/$'\\t'/  }") ;;
    esac
  done < <(command "$program" complete -- "\${(@)words[2,CURRENT]}" 2>/dev/null)
  compadd -l -d shown -a -- values && return
  [[ $directive == :0 ]] && _files
}
# Loaded from fpath, this file is itself the body of _cairn and must complete at once.
if [[ $funcstack[1] == _cairn ]]; then _cairn "$@"; else compdef _cairn cairn; fi
`;

const FISH = `# fish completion for cairn: cairn completion fish | source
function __cairn_ask
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l program $words[1]
    set -e words[1]
    if string match -q -- '~/*' $program
        set program $HOME/(string sub -s 3 -- $program)
    end
    command -q -- $program; and command $program complete -- $words "$current" 2>/dev/null
end
complete -c cairn -f -a '(__cairn_ask | string match -v -- ":*")'
complete -c cairn -F -n '__cairn_ask | string match -q -- :0'
`;

const SCRIPTS = new Map([
  ["bash", BASH],
  ["zsh", ZSH],
  ["fish", FISH],
]);

export const SHELLS: readonly string[] = [...SCRIPTS.keys()];

export const completionCommand = command({
  name: "completion",
  summary: "Print the completion script for a shell",
  args: [{ name: "shell", description: "bash, zsh or fish" }],
  options: [],
  errors: ["USAGE"],
  examples: [
    "source <(cairn completion bash)",
    "cairn completion zsh > ~/.zfunc/_cairn",
    "cairn completion fish > ~/.config/fish/completions/cairn.fish",
  ],
  async run(ctx) {
    const script = SCRIPTS.get(ctx.args.shell);
    if (script === undefined)
      throw new EngineError(
        "USAGE",
        `unknown shell ${JSON.stringify(ctx.args.shell)}; expected bash, zsh or fish`,
      );
    await ctx.answer({ shell: ctx.args.shell, script }, script);
  },
});
