/* Functions that rarely run. Sorted, their copies are neighbours, and compress better. */
OVERWRITE_SECTIONS {
  .text : {
    *(SORT_BY_NAME(.text.unlikely.*))
    *(SORT_BY_NAME(.text.*5Debug3fmt*))
    *(SORT_BY_NAME(.text.*5error5Error*))
    *(.text .text.*)
  }
}
