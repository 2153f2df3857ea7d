/**
 * The fields of the configs of transformers, TRL and PEFT that select behavior which Heliotrope lacks. A config object
 * may keep their defaults. python/tests/program/test_keywords.py checks that no field of those classes is missing.
 */
export const UNSUPPORTED_SETTINGS: readonly string[] = [
  // TrainingArguments and Seq2SeqTrainingArguments
  `optim_args optim_target_modules neftune_noise_alpha hub_revision ignore_data_skip parallelism_config deepspeed
   restore_callback_states_from_checkpoint sortish_sampler predict_with_generate generation_max_length
   generation_num_beams generation_config`,
  // SFTConfig, DPOConfig, ModelConfig and ScriptArguments
  `model_init_kwargs router_aux_loss_coef dataset_kwargs disable_dropout loss_weights ld_alpha f_divergence_type
   f_alpha_divergence_coef label_smoothing use_weighting discopop_tau sync_ref_model ref_model_mixup_alpha
   ref_model_sync_steps lora_target_parameters bnb_4bit_quant_storage dataset_streaming ignore_bias_buffers`,
  // LoraConfig
  `auto_mapping revision exclude_modules fan_in_fan_out layers_to_transform layers_pattern rank_pattern alpha_pattern
   megatron_config megatron_core loftq_config eva_config corda_config astra_config lora_ga_config velora_config
   alora_invocation_tokens use_qalora qalora_group_size monteclora_config layer_replication runtime_config lora_bias
   target_parameters use_bdlora arrow_config kasa_config ensure_weight_tying`,
  // GRPOConfig
  `cast_lm_head_to_fp32 num_generations_eval ds3_gather_for_generation generation_batch_size steps_per_generation min_p
   generation_kwargs chat_template_kwargs repetition_penalty cache_implementation vllm_mode vllm_model_impl
   vllm_enable_sleep_mode vllm_structured_outputs_regex vllm_server_base_url vllm_server_host vllm_server_port
   vllm_server_timeout vllm_group_port vllm_gpu_memory_utilization vllm_max_model_length vllm_tensor_parallel_size
   num_iterations delta sapo_temperature_neg sapo_temperature_pos vespo_k_pos vespo_lambda_pos vespo_k_neg
   vespo_lambda_neg importance_sampling_level reward_weights multi_objective_aggregation scale_rewards
   mask_truncated_completions top_entropy_quantile entropy_coef use_adaptive_entropy entropy_coef_min entropy_coef_max
   entropy_coef_delta entropy_target max_tool_calling_iterations vllm_importance_sampling_correction
   vllm_importance_sampling_mode vllm_importance_sampling_clip_max vllm_importance_sampling_clip_min
   vllm_importance_sampling_cap off_policy_mask_threshold use_bias_correction_kl log_completions log_multimodal
   num_completions_to_print log_unique_prompts log_completions_hub_repo use_transformers_continuous_batching
   transformers_continuous_batching_config use_transformers_paged`,
].flatMap((names) => names.split(/\s+/));
