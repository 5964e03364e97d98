/* Only a panic reads these tables. Sorted, those of one generic function are neighbours, and compress better. */
OVERWRITE_SECTIONS {
  .gcc_except_table : { *(SORT_BY_NAME(.gcc_except_table*)) }
}
