/** Sentences about the saved model: into which base its adapter was merged, and whether its answers end. */

import type { AdapterMerge, Summary } from './summary.ts';

export const BASE_NAMES = { none: 'unquantized', int8: 'int8', 'rotated-int8': 'int8', nf4: 'NF4' } as const;

const lossText = (loss: number | null): string => (loss === null ? 'not measured' : `loss ${loss.toFixed(4)}`);

/** The setting with which a run trains on the published base, and so saves that one. */
export const UNROUNDED_BASE = 'model.quantization=none';

export function mergeText({ quantization, into, originalLoss, dequantizedLoss }: AdapterMerge): string {
  const training = `To save memory and time, training used a copy of the base model that is rounded to ${BASE_NAMES[quantization]}.`;
  return into === 'original'
    ? `${training} The saved model is the original base with the adapter (${lossText(originalLoss)}; on the rounded copy: ${lossText(dequantizedLoss)}).`
    : `${training} The saved model is that copy with the adapter (${lossText(dequantizedLoss)}; on the original base: ${lossText(originalLoss)}). To save the original base, train with --set ${UNROUNDED_BASE}.`;
}

/** How to load the PEFT adapter, so that it gives the saved model. */
export function adapterBaseText({ quantization, into, originalLoss, dequantizedLoss }: AdapterMerge): string {
  const name = BASE_NAMES[quantization];
  if (into === 'original')
    return `The adapter suits the unquantized base (${lossText(originalLoss)}), although it was trained on an ${name} base (${lossText(dequantizedLoss)}).`;
  const loading =
    quantization === 'nf4'
      ? 'Load the base with BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4"). Its loss differs slightly, because bitsandbytes does not round the embedding and the head to int8.'
      : 'PEFT has no such base: load_in_8bit rounds differently.';
  return `The adapter suits the ${name} base that it was trained on (${lossText(dequantizedLoss)}), rather than the unquantized base (${lossText(originalLoss)}). ${loading} The merged model is exactly the one that the run reports.`;
}

export const ENDLESS_WARNING =
  "The model does not end its answers: the sample ran on to sample.tokens. Train for longer, check that the chat template ends each answer with a stop token, or train that token's embedding with model.lora.modulesToSave.";

/** The notices that qualify the headline loss. */
export const savedModelNotices = (s: {
  readonly adapterMerge?: Summary['adapterMerge'] | undefined;
  readonly lossNotice?: string | undefined;
  readonly sitesWarning?: string | undefined;
  readonly samples?: { readonly ending?: string | undefined } | null | undefined;
}): readonly string[] => [
  ...(s.adapterMerge === undefined ? [] : [mergeText(s.adapterMerge)]),
  ...(s.lossNotice === undefined ? [] : [s.lossNotice]),
  ...(s.sitesWarning === undefined ? [] : [s.sitesWarning]),
  ...(s.samples?.ending === 'endless' ? [ENDLESS_WARNING] : []),
];
