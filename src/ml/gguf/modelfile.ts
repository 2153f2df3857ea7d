/** The Modelfile with which Ollama imports a GGUF file: https://docs.ollama.com/modelfile */
import { chatStopIds } from '../../data/chat/stop-tokens.ts';
import { addedAroundPrompt, type GgufTokenizerFiles } from './gguf-tokenizer.ts';
import { ollamaTemplate } from './ollama-template.ts';

export interface Modelfile {
  /** Every instruction but `FROM`. */
  readonly instructions: string;
  /** How Ollama's prompts differ from those of training. They are also comments in the file. */
  readonly notices: readonly string[];
}

export function modelfileOf(files: GgufTokenizerFiles): Modelfile {
  const { tokenizer, isChat } = files;
  const added = addedAroundPrompt(files).before.map((id) => tokenizer.tokenOf(id));
  const hasTemplate = tokenizer.chatTemplate !== undefined;
  const { source, differences } = hasTemplate
    ? ollamaTemplate(tokenizer, added.join(''))
    : { source: '{{ .Prompt }}', differences: [] };
  const differing = differences.filter((each) => each !== 'tools');
  const notices = [
    differing.length > 0 &&
      `No Ollama template is equivalent to this chat template: the prompt differs from training for ${differing.join(', and for ')}. llama-server --jinja uses the original.`,
    // Ollama prefers the GGUF file's template if that has more capabilities (`server/images.go`, August 2026).
    differences.includes('tools') &&
      `The Modelfile's template has no tool calls. Recent versions of Ollama use the original instead${differing.length > 0 ? ', so that prompts do not differ' : ''}. With an older one, use llama-server --jinja.`,
    hasTemplate &&
      isChat === false &&
      'The Modelfile applies the chat template, but the run did not train on conversations. For its prompts, send "raw": true to Ollama.',
  ].filter((notice) => notice !== false);
  // A token with a quote or whitespace cannot be written here. The GGUF file lists the stop tokens too.
  const stops = chatStopIds(tokenizer).flatMap((id) => tokenizer.tokenOf(id)?.match(/^[^"\s\p{C}]+$/u) ?? []);
  const lines = [
    ...notices.map((notice) => `# ${notice}`),
    ...(source === undefined ? [] : [`TEMPLATE """${source}"""`]),
    ...stops.map((token) => `PARAMETER stop "${token}"`),
  ];
  return { instructions: `${lines.join('\n')}\n`, notices };
}
