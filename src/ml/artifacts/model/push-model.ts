/** Publishes an exported model and its card on the Hugging Face Hub. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import { isModelFile } from '../../../coordinator/run-folder/model-files.ts';
import { modelfilePath } from '../../../coordinator/run-folder/modelfile-path.ts';
import { withoutDataHashes } from '../../../coordinator/run-folder/preparation-file.ts';
import { supersededBy, type UploadFile, type UploadTarget, uploadToHub } from '../../../data/hub/upload.ts';
import { allNamedData } from '../../../data/loading/data-access.ts';
import { TOKENIZER_FILES } from '../../../data/tokenizer/special-tokens.ts';
import { markdownCode } from '../../../util/markdown.ts';
import type { ExportFormat } from './export-model.ts';
import { exportedTokenizer } from './export-tokenizer.ts';
import { localBaseIn, withoutLocalBase } from './local-base.ts';

export interface Push {
  /** The run's folder. */
  readonly folder: string;
  readonly format: ExportFormat;
  /** The exported file or folder. */
  readonly out: string;
  readonly isPublic: boolean;
  readonly say: (sentence: string) => void;
}

/** @returns the repository's URL @throws HelioError HELIO-3008 */
export function pushModel(target: UploadTarget, { folder, format, out, isPublic, say }: Push): Promise<string> {
  const card = cardFor(folder, format, target.repo, path.basename(out));
  const exported = exportedFiles(folder, format, out);
  for (const base of exported.flatMap((file) => localBaseIn(file) ?? []))
    say(
      `the base model ${base} is not uploaded; the adapter's users need a copy, which its config calls "${path.basename(base)}"`,
    );
  const files = exported.map(withoutLocalBase).map(withoutDataHashes);
  return uploadToHub(target, {
    files: [...files, ...(card === undefined ? [] : [{ name: 'README.md', text: card }])],
    title: `Upload ${path.basename(folder)} (${format})`,
    supersedes: supersededBy(files, format === 'transformers'),
    isPublic,
    say,
  });
}

/** Lists model files only: `--out` may name a folder that holds anything else. */
function exportedFiles(folder: string, format: ExportFormat, out: string): readonly UploadFile[] {
  const existing = (files: readonly string[]): readonly UploadFile[] =>
    files.filter((file) => existsSync(file)).map((file) => ({ name: path.basename(file), file }));
  if (format === 'gguf') return [...existing([out]), { name: 'Modelfile', file: modelfilePath(out) }];
  // An ONNX graph takes encoded inputs, so its user needs the tokenizer or the table and image preprocessing.
  if (format === 'onnx')
    return [
      ...existing([out, `${out}.data`, path.join(folder, 'preparation.json')]),
      ...Object.entries(exportedTokenizer(folder)).map(([name, text]) => ({ name, text })),
    ];
  const isWanted = (name: string): boolean =>
    isModelFile(name) && (format !== 'peft' || name.startsWith('adapter_') || TOKENIZER_FILES.includes(name));
  return existing(readdirSync(out).flatMap((name) => (isWanted(name) ? [path.join(out, name)] : [])));
}

const USAGE: Readonly<Record<Exclude<ExportFormat, 'transformers'>, (repo: string, file: string) => string>> = {
  peft: (repo) =>
    `\`\`\`python\nfrom peft import AutoPeftModelForCausalLM\nmodel = AutoPeftModelForCausalLM.from_pretrained("${repo}")\n\`\`\``,
  gguf: (repo) => `\`\`\`sh\nllama-cli -hf ${repo}\n\`\`\``,
  onnx: (_, file) => `Load ${markdownCode(file)} with ONNX Runtime.`,
};

function adapterUsage(usage: string, repo: string): string {
  const loader = /AutoModel\w*/.exec(usage)![0];
  return `\`\`\`python\nfrom transformers import ${loader}\nmodel = ${loader}.from_pretrained("${repo}")  # needs peft\n\`\`\``;
}

/** The run's model card, adapted to the repository and format, and without paths of this machine. */
function cardFor(folder: string, format: ExportFormat, repo: string, file: string): string | undefined {
  const source = path.join(folder, 'README.md');
  if (!existsSync(source)) return undefined;
  let card = readFileSync(source, 'utf8').replaceAll('from_pretrained(".")', `from_pretrained("${repo}")`);
  // `AutoPeftModelForCausalLM` cannot load a base that needs another class, but that class loads adapters too.
  if (format !== 'transformers')
    card = card
      .replace(/^library_name: .*$/m, `library_name: ${format}`)
      .replace(
        /; they are merged into these weights.*/,
        format === 'peft' ? '.' : '; they are merged into these weights.',
      )
      .replace(/```python\nfrom transformers .*?```/s, (usage) =>
        format === 'peft' && !usage.includes('AutoModelForCausalLM')
          ? adapterUsage(usage, repo)
          : USAGE[format](repo, file),
      );
  if (!existsSync(path.join(folder, 'run.yaml'))) return card;
  const job = storedJobOf(folder);
  for (const place of [...allNamedData(job), job.model.base ?? ''])
    if (path.isAbsolute(place)) card = card.replaceAll(markdownCode(place), () => markdownCode(path.basename(place)));
  return card;
}
