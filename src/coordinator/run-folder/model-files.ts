/** Files that accompany a model's weights: those that `transformers` writes, and custom model code. */
const COMPANION_FILES: readonly RegExp[] = [
  /^(config|adapter_config|generation_config|tokenizer|tokenizer_config|special_tokens_map|added_tokens|vocab|chat_template)\.json$/,
  /^(preprocessor|processor|image_processor|video_preprocessor|feature_extractor)_config\.json$/,
  /^(merges|vocab)\.txt$/,
  /^(tokenizer|spiece|sentencepiece\.bpe)\.model$/,
  /^chat_template\.jinja$/,
  /^(configuration|modeling|tokenization|processing|image_processing)_\w+\.py$/,
];
const WEIGHTS = /^(adapter_)?model(-\d+-of-\d+)?\.safetensors(\.index\.json)?$/;

export const isWeightFile = (name: string): boolean => WEIGHTS.test(name);

export const isModelCompanionFile = (name: string): boolean => COMPANION_FILES.some((each) => each.test(name));

/** @param name a file name in a folder with the Hugging Face layout */
export const isModelFile = (name: string): boolean => isWeightFile(name) || isModelCompanionFile(name);
